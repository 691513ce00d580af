-- Holdfast's rules for rspamd. scores.conf has their scores.
-- luacheck: read globals rspamd_config rspamd_paths

-- Symbols for the request header `Holdfast-Auth: spf=pass dkim=fail dmarc=fail policy=reject author=none`.
local AUTH_SYMBOLS = {
  spf = {
    pass = 'R_SPF_ALLOW',
    fail = 'R_SPF_FAIL',
    softfail = 'R_SPF_SOFTFAIL',
    neutral = 'R_SPF_NEUTRAL',
    none = 'R_SPF_NA',
    temperror = 'R_SPF_DNSFAIL',
    permerror = 'R_SPF_PERMFAIL',
  },
  dkim = {
    pass = 'R_DKIM_ALLOW',
    fail = 'R_DKIM_REJECT',
    none = 'R_DKIM_NA',
    temperror = 'R_DKIM_TEMPFAIL',
    permerror = 'R_DKIM_PERMFAIL',
    neutral = 'R_DKIM_PERMFAIL',
    policy = 'R_DKIM_PERMFAIL',
  },
  dmarc = {
    pass = 'DMARC_POLICY_ALLOW',
    none = 'DMARC_NA',
    temperror = 'DMARC_DNSFAIL',
    permerror = 'DMARC_BAD_POLICY',
  },
  author = { pass = 'HOLDFAST_AUTHOR_PROVEN' },
  policy = {
    none = 'DMARC_POLICY_SOFTFAIL',
    quarantine = 'DMARC_POLICY_QUARANTINE',
    reject = 'DMARC_POLICY_REJECT',
  },
}

local function insert_auth_results(task)
  local results = {}
  for method, result in tostring(task:get_request_header('Holdfast-Auth') or ''):gmatch('(%a+)=(%a+)') do
    results[method] = result
  end
  -- The policy counts only where DMARC fails.
  results.policy = results.dmarc == 'fail' and (results.policy or 'none')
  for method, symbols in pairs(AUTH_SYMBOLS) do
    local symbol = symbols[results[method]]
    if symbol then
      task:insert_result(symbol, 1.0)
    end
  end
end

local auth = rspamd_config:register_symbol { name = 'HOLDFAST_AUTH', type = 'callback', callback = insert_auth_results }
local registered = {}
for _, symbols in pairs(AUTH_SYMBOLS) do
  for _, name in pairs(symbols) do
    registered[name] = registered[name]
      or rspamd_config:register_symbol { name = name, type = 'virtual', parent = auth }
  end
end

-- Cancels SPOOF_REPLYTO for a web form, which writes as the domain and has replies go to the visitor.
rspamd_config:add_composite('HOLDFAST_OWN_FORM', 'SPOOF_REPLYTO & -HOLDFAST_AUTHOR_PROVEN')

-- Extensions that Windows runs or mounts on a double click. `com` is absent because files get named after domains.
local BANNED = {}
for extension in ([[
  bat chm cmd cpl exe hta iso jar js jse lnk msc msi msp pif ps1 reg scf scr sct vbe vbs vhd vhdx wsc wsf wsh xll
]]):gmatch('%w+') do
  BANNED[extension] = true
end

-- Windows drops dots and blanks from the end of a name.
local function is_banned(name)
  return name and BANNED[name:lower():match('%.(%w+)[. ]*$')]
end

local function first_bytes(part)
  local content = part:get_content()
  return content and #content > 16 and tostring(content:span(1, 16)) or ''
end

-- Lists the files in an archive, or in Outlook's winmail.dat.
local function inner_names(part)
  local names = part:is_archive() and part:get_archive():get_files() or {}
  if first_bytes(part):find('^x\159>"') then
    for name in tostring(part:get_content()):gmatch('\2\16\128\1%z.%z%z%z(%Z+)') do
      names[#names + 1] = name:sub(1, 255)
    end
  end
  return names
end

local function has_banned_attachment(task)
  for _, part in ipairs(task:get_parts() or {}) do
    if is_banned(part:get_filename()) then
      return true
    end
    for _, name in ipairs(inner_names(part)) do
      if is_banned(name) then
        return true
      end
    end
  end
  return false
end

rspamd_config:register_symbol { name = 'HOLDFAST_BANNED_ATTACHMENT', callback = has_banned_attachment }

-- The first bytes of archives that clamd may not open, by extension.
local CLOSED = {
  ace = '^.......%*%*ACE%*%*',
  lz = '^LZIP\1',
  lz4 = '^\4"M\24',
  lzma = '^%]%z%z',
  rar = '^Rar!\26\7',
  wim = '^MSWIM%z',
  z = '^\31\157',
  zpaq = '^7kSt\160',
  zst = '^%(\181/\253',
}
-- The first bytes of archives that clamd opens, but this search does not. They may contain one of the above.
local OPAQUE = {
  '^BZh%d1AY&SY', -- bzip2
  '^\2537zXZ%z', -- xz
  "^7z\188\175'\28", -- 7z
  '^MSCF%z%z%z%z', -- CAB
  '^07070[127]%x%x%x%x%x%x', -- cpio
  '^`\234........\2', -- ARJ
  '^..%-l[hz][%dds]%-', -- LHA
  '^xar!%z', -- XAR
}
-- Bounds of the search in one message: files, unpacked bytes, and archives within archives.
local FILES_MAX, BYTES_MAX, DEPTH_MAX = 5000, 64 * 2 ^ 20, 4
local GZIP_HEADER = '\31\139\8\0\0\0\0\0\0\3'
local util = require 'rspamd_util'

-- Unpacks a gzip stream that has no trailer, and may be cut short.
local function gunzip(search, packed)
  local text = search.bytes > 0 and util.gzip_decompress(packed, search.bytes)
  -- A stream that fails may have reached the bound first. Deflate expands 1,032 times at most.
  search.bytes = search.bytes - (text and #text or 1032 * #packed)
  return text and tostring(text) or ''
end

local function little_endian(bytes, at, length)
  local number = 0
  for index = at + length - 1, at, -1 do
    number = number * 256 + (bytes:byte(index) or 0)
  end
  return number
end

local function note_name(search, name)
  local extension = name:lower():match('%.(%w+)[. ]*$')
  if CLOSED[extension] then
    search.found[extension] = true
  end
end

local function has_members(bytes)
  return bytes:find('^PK\3\4') or bytes:find('^\31\139\8') or bytes:sub(258, 262) == 'ustar'
end

-- Calls `visit` with the name and content of each file. Other than archives, files are only begun.
local function each_in_zip(search, bytes, visit)
  -- Other bytes may precede the files, as in an archive that unpacks itself.
  local at = bytes:find('PK\5\6', -1024, true) and bytes:find('PK\3\4', 1, true) or 1
  while search.files > 0 and bytes:sub(at, at + 3) == 'PK\3\4' do
    local method, name_length = little_endian(bytes, at + 8, 2), little_endian(bytes, at + 26, 2)
    local start = at + 30 + name_length + little_endian(bytes, at + 28, 2)
    local after = start + little_endian(bytes, at + 18, 4)
    if after == start and little_endian(bytes, at + 6, 1) % 16 >= 8 or after > #bytes + 1 then
      -- The size follows the data, or is in ZIP64's field.
      after = bytes:find('PK[\1\3\7][\2\4\8]', start) or #bytes + 1
    end
    local function content(last)
      local data = bytes:sub(start, last)
      return method == 8 and gunzip(search, GZIP_HEADER .. data) or method == 0 and data or ''
    end
    -- Any method but storing and deflate. 99 is encrypted.
    search.found.unsearched = search.found.unsearched or method ~= 0 and method ~= 8 and method ~= 99
    local is_encrypted = little_endian(bytes, at + 6, 1) % 2 == 1
    local begun = is_encrypted and '' or content(math.min(after - 1, start + 1023))
    visit(bytes:sub(at + 30, at + 29 + name_length), has_members(begun) and content(after - 1) or begun)
    at = bytes:find('PK\3\4', after, true) or #bytes + 1
  end
end

local function each_in_tar(search, bytes, visit)
  local at = 1
  while search.files > 0 and bytes:sub(at + 257, at + 261) == 'ustar' do
    local size = tonumber(bytes:sub(at + 124, at + 135):match('[0-7]+') or '0', 8)
    visit(bytes:sub(at, at + 99):match('%Z*'), bytes:sub(at + 512, at + 511 + size))
    at = at + 512 + math.ceil(size / 512) * 512
  end
end

local function search_file(search, bytes, depth)
  search.files = search.files - 1
  for extension, pattern in pairs(CLOSED) do
    search.found[extension] = search.found[extension] or bytes:find(pattern) ~= nil
  end
  for _, pattern in ipairs(OPAQUE) do
    search.found.unsearched = search.found.unsearched or bytes:find(pattern) ~= nil
  end
  -- Programs that unpack RAR skip what precedes it.
  search.found.rar = search.found.rar or bytes:find('Rar!\26\7', 1, true) ~= nil
  local function visit(name, content)
    note_name(search, name)
    search_file(search, content, depth + 1)
  end
  if depth == DEPTH_MAX then
    search.found.unsearched = search.found.unsearched or has_members(bytes)
  elseif bytes:find('^\31\139\8') then
    local content = gunzip(search, bytes:sub(1, -9))
    -- Another size in the trailer means that a further stream follows.
    search.found.unsearched = search.found.unsearched or #content ~= little_endian(bytes, #bytes - 3, 4)
    visit('', content)
  else
    each_in_zip(search, bytes, visit)
    each_in_tar(search, bytes, visit)
  end
end

-- These rules add no points. Holdfast marks the mail UNCHECKED, because clamd answers OK without looking inside.
-- An archive that was not searched to its end counts too.
local function note_closed_archives(task)
  local search = { found = {}, files = FILES_MAX, bytes = BYTES_MAX }
  for _, part in ipairs(task:get_parts() or {}) do
    search_file(search, tostring(part:get_content() or ''), 0)
    for _, name in ipairs(inner_names(part)) do
      note_name(search, name)
    end
  end
  search.found.unsearched = search.found.unsearched or search.files <= 0 or search.bytes <= 0
  for extension, is_found in pairs(search.found) do
    if is_found then
      task:insert_result(extension == 'rar' and 'HOLDFAST_RAR' or 'HOLDFAST_RARE_ARCHIVE', 1)
    end
  end
end

local archives = rspamd_config:register_symbol {
  name = 'HOLDFAST_ARCHIVES',
  type = 'callback',
  callback = note_closed_archives,
}
for _, name in ipairs { 'HOLDFAST_RAR', 'HOLDFAST_RARE_ARCHIVE' } do
  rspamd_config:register_symbol { name = name, type = 'virtual', parent = archives }
end

-- Lists that the operator mirrors into `lists/`. rspamd reads a file again when it changes.
local LIST_AGE_MAX = 3 * 86400
local lists = {}
for name, kind in pairs { networks = 'radix', domains = 'set' } do
  local path = ('%s/lists/%s'):format(rspamd_paths.LOCAL_CONFDIR, name)
  if not (util.stat(path) or ''):find('No such file', 1, true) then
    lists[name] = { path = path, map = rspamd_config:add_map { url = path, type = kind } }
  end
end

local function is_listed_domain(host)
  host = (host or ''):lower():sub(-255)
  while host do
    if lists.domains.map:get_key(host) then
      return true
    end
    host = host:match('%.(.+)')
  end
  return false
end

local function check_lists(task)
  local client = task:get_from_ip()
  -- A customer who has logged in may sit in any network.
  local is_stranger = client and client:is_valid() and not task:get_user()
  if is_stranger and lists.networks and lists.networks.map and lists.networks.map:get_key(client) then
    task:insert_result('HOLDFAST_LISTED_NETWORK', 1)
  end
  if lists.domains and lists.domains.map then
    local is_listed = false
    for _, source in ipairs { 'smtp', 'mime' } do
      is_listed = is_listed or is_listed_domain(((task:get_from(source) or {})[1] or {}).domain)
    end
    for _, url in ipairs(task:get_urls() or {}) do
      is_listed = is_listed or is_listed_domain(url:get_host())
    end
    if is_listed then
      task:insert_result('HOLDFAST_LISTED_DOMAIN', 1)
    end
  end
  -- This rule adds no points. Holdfast raises an alert.
  for _, list in pairs(lists) do
    local _, file = util.stat(list.path)
    local opened = file and list.map and io.open(list.path)
    if not (opened and opened:close()) or os.time() - file.mtime > LIST_AGE_MAX then
      task:insert_result('HOLDFAST_OLD_LISTS', 1)
    end
  end
end

local listed = rspamd_config:register_symbol { name = 'HOLDFAST_LISTS', type = 'callback', callback = check_lists }
-- These scores count where scores.conf has none.
for name, score in pairs { HOLDFAST_LISTED_NETWORK = 7, HOLDFAST_LISTED_DOMAIN = 7, HOLDFAST_OLD_LISTS = 0 } do
  rspamd_config:register_symbol { name = name, type = 'virtual', parent = listed, score = score }
end

local function has_test_text(task)
  for _, part in ipairs(task:get_text_parts() or {}) do
    if tostring(part:get_content() or ''):find('HOLDFAST-QUARANTINE-TEST', 1, true) then
      return true
    end
  end
  return false
end

rspamd_config:register_symbol { name = 'HOLDFAST_QUARANTINE_TEST', callback = has_test_text }

-- Most points of a rule that nobody has reviewed. Stock scores assume a Bayes filter and a threshold of 15.
local POINTS_MAX = 2.5
-- Rules that report one finding in different ways. Only the highest of each line counts.
local SAME_FINDING = {
  { 'R_MIXED_CHARSET_URL', 'R_MIXED_UNICODE' },
  { 'SPOOF_DISPLAY_NAME', 'FROM_NEQ_DISPLAY_NAME' },
  { 'MISSING_TO', 'R_UNDISC_RCPT', 'FORGED_RECIPIENTS', 'UNDISC_RCPTS_BULK' },
  { 'FORGED_OUTLOOK_HTML', 'FORGED_OUTLOOK_TAGS', 'FORGED_MUA_OUTLOOK', 'MISSING_MIMEOLE' },
  { 'HFILTER_URL_ONLY', 'HFILTER_URL_ONELINE' },
  { 'HFILTER_HOSTNAME_UNKNOWN', 'RDNS_NONE' },
  { 'MISSING_MIME_VERSION', 'MIME_HEADER_CTYPE_ONLY' },
  { 'MISSING_SUBJECT', 'EMPTY_SUBJECT' },
  { 'R_EMPTY_IMAGE', 'HTML_SHORT_LINK_IMG_1', 'HTML_SHORT_LINK_IMG_2', 'HTML_SHORT_LINK_IMG_3' },
  { 'MIME_OBFUSCATED_ARCHIVE', 'MIME_ARCHIVE_IN_ARCHIVE', 'MIME_EXE_IN_GEN_SPLIT_RAR' },
}

-- A rule counts as reviewed if one of these files names it outside a comment.
local reviewed = { GTUBE = true }
for _, name in ipairs { 'scores.conf', 'site.conf', 'lists.conf' } do
  local file = io.open(('%s/%s'):format(rspamd_paths.LOCAL_CONFDIR, name))
  if file then
    for word in file:read('*a'):gsub('#[^\n]*', ''):gmatch('[%w_]+') do
      reviewed[word] = true
    end
    file:close()
  end
end

-- The rules of DNS lists match only once the operator has set such a list up.
local LIST_GROUPS = { rbl = true, surbl = true }

-- The score itself is lowered, because `holdfast filter rescore` starts from it.
rspamd_config:add_post_init(function(config)
  for name, symbol in pairs(config:get_symbols()) do
    reviewed[name] = reviewed[name] or LIST_GROUPS[symbol.group] or name:find('^HOLDFAST_') ~= nil
    if not reviewed[name] and (symbol.score or 0) > POINTS_MAX then
      config:set_metric_symbol { name = name, score = POINTS_MAX, priority = 9 }
    end
  end
end)

local function cap_points(task)
  local points = {}
  for _, result in ipairs(task:get_symbols_all() or {}) do
    if result.score > 0 and not reviewed[result.name] then
      -- A rule may give a multiple of its score.
      points[result.name] = math.min(result.score, POINTS_MAX)
    end
  end
  for _, names in ipairs(SAME_FINDING) do
    local highest
    for _, name in ipairs(names) do
      highest = points[name] and (not highest or points[name] > points[highest]) and name or highest
    end
    for _, name in ipairs(names) do
      points[name] = points[name] and (name == highest and points[name] or 0)
    end
  end
  for name, score in pairs(points) do
    task:adjust_result(name, score)
  end
end

-- Of the postfilters, that with the highest priority runs last.
rspamd_config:register_symbol { name = 'HOLDFAST_CAP', type = 'postfilter', priority = 100, callback = cap_points }

local function log_score(task)
  io.stdout:write(('%s: score=%.2f\n'):format(task:get_queue_id() or '-', task:get_metric_score()[1]))
  io.stdout:flush()
end

rspamd_config:register_symbol { name = 'HOLDFAST_LOG', type = 'idempotent', callback = log_score }
