-- Holdfast's rules for rspamd. scores.conf has their scores.
-- luacheck: read globals rspamd_config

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

-- Registers a rule for archives, known by their first bytes or, within another archive, by their names.
local function register_archives(rule, patterns_by_extension, is_further)
  local function is_in(part)
    local start = first_bytes(part)
    for _, pattern in pairs(patterns_by_extension) do
      if start:find(pattern) then
        return true
      end
    end
    for _, name in ipairs(inner_names(part)) do
      if patterns_by_extension[name:lower():match('%.(%w+)[. ]*$')] then
        return true
      end
    end
    return false
  end

  local function callback(task)
    for _, part in ipairs(task:get_parts() or {}) do
      if is_in(part) or is_further and is_further(part) then
        return true
      end
    end
    return false
  end

  rspamd_config:register_symbol { name = rule, callback = callback }
end

-- True for a ZIP with a file that is shrunk, reduced, or packed by LZMA, zstd, xz, PPMd or the like.
local function is_rare_zip(part)
  return first_bytes(part):find('^PK') and tostring(part:get_content()):find('PK\3\4.%z..[\1-\5\10\14-\98]%z')
end

-- True for a RAR archive further on, as in a tar file. Programs that unpack RAR skip what precedes it.
local function contains_rar(part)
  local content = part:get_content()
  return content and tostring(content):find('Rar!\26\7', 1, true)
end

-- These add no points. Holdfast marks the mail UNCHECKED, because clamd answers OK without looking inside.
register_archives('HOLDFAST_RAR', { rar = '^Rar!\26\7' }, contains_rar)
register_archives('HOLDFAST_RARE_ARCHIVE', {
  ace = '^.......%*%*ACE%*%*',
  lz = '^LZIP\1',
  lz4 = '^\4"M\24',
  lzma = '^%]%z%z',
  wim = '^MSWIM%z',
  z = '^\31\157',
  zpaq = '^7kSt\160',
  zst = '^%(\181/\253',
}, is_rare_zip)

local function has_test_text(task)
  for _, part in ipairs(task:get_text_parts() or {}) do
    if tostring(part:get_content() or ''):find('HOLDFAST-QUARANTINE-TEST', 1, true) then
      return true
    end
  end
  return false
end

rspamd_config:register_symbol { name = 'HOLDFAST_QUARANTINE_TEST', callback = has_test_text }

local function log_score(task)
  io.stdout:write(('%s: score=%.2f\n'):format(task:get_queue_id() or '-', task:get_metric_score()[1]))
  io.stdout:flush()
end

rspamd_config:register_symbol { name = 'HOLDFAST_LOG', type = 'idempotent', callback = log_score }
