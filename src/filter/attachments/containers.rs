//! Pure. Opens ZIP, gzip, tar and `winmail.dat`. Each reader fails unless it has seen all files.

use memchr::memmem;
use miniz_oxide::inflate::TINFLStatus;
use miniz_oxide::inflate::core::inflate_flags::{
    TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY, TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF,
};
use miniz_oxide::inflate::core::{DecompressorOxide, decompress};
use rawzip::extra_fields::ExtraFieldId;
use rawzip::{CompressionMethod, ZipArchive};

use super::bytes::{Reader, until_nul, utf16};
use super::search::{File, HEAD_BYTES, Open, Quote, Search};

/// The bytes that a deflate block counts for. Even an empty one has its tables built.
const BLOCK_BYTES: usize = 512;
/// The room that an unpacked file gets at a time.
const GROWTH_BYTES: usize = 64 << 10;
/// The start of the header before each file of a ZIP archive.
const LOCAL_HEADER: &[u8] = b"PK\x03\x04";
/// The attributes of TNEF for an attachment's short name, its content, and its MAPI properties.
const TITLE: u64 = 0x0001_8010;
const DATA: u64 = 0x0006_800f;
const PROPERTIES: u64 = 0x0006_9005;
/// The level, id and length before an attribute's value.
const ATTRIBUTE_HEAD_BYTES: usize = 9;

/// Adds as much of a deflate stream to the file `name` in `out` as the search needs. True at the stream's end.
fn unpack(search: &mut Search<'_>, name: &str, packed: &mut Reader<'_>, out: &mut Vec<u8>) -> Option<bool> {
    let flags = TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF | TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY;
    let mut state = Box::<DecompressorOxide>::default();
    let mut length = out.len();
    out.resize(length + HEAD_BYTES, 0);
    loop {
        let (status, read, written) = decompress(&mut state, packed.0, out, length, flags);
        packed.take(read as u64).and(search.spend(BLOCK_BYTES + written))?;
        length += written;
        match status {
            TINFLStatus::BlockBoundary => {}
            TINFLStatus::HasMoreOutput if search.needs_all(&File { name, content: out }) => {
                out.resize(length + GROWTH_BYTES.min(search.bytes_left()), 0);
            }
            TINFLStatus::HasMoreOutput | TINFLStatus::Done => {
                out.truncate(length);
                return Some(status == TINFLStatus::Done);
            }
            _ => return None,
        }
    }
}

/// Checks the names of ZIP files that no directory lists, because some programs open them too.
///
/// Fails if there is one, unless a bounce has cut the directory off.
fn zip_without_directory(search: &mut Search<'_>, bytes: &[u8]) -> Option<()> {
    for at in memmem::find_iter(bytes, LOCAL_HEADER) {
        let mut header = Reader(bytes.get(at + 26..).unwrap_or_default());
        let name = header.number(2).zip(header.take(2)).and_then(|(length, _)| header.take(length.min(1024)));
        search.count_file().and(search.check_listed(&until_nul(name.unwrap_or_default())))?;
    }
    (search.quote == Quote::Cut || memmem::find(bytes, LOCAL_HEADER).is_none()).then_some(())
}

/// True if there are more headers outside the listed `files` than these have.
fn has_unlisted_files(bytes: &[u8], mut files: Vec<(u64, u64)>) -> bool {
    files.sort_unstable();
    let mut from = 0;
    let mut headers = 0;
    for (start, end) in files.iter().map(|it| (it.0 as usize, it.1 as usize)).chain([(bytes.len(), 0)]) {
        headers += memmem::find_iter(bytes.get(from..start).unwrap_or_default(), LOCAL_HEADER).count();
        from = from.max(end);
    }
    headers > files.len()
}

pub(super) fn zip(search: &mut Search<'_>, bytes: &[u8], open: Open<'_>) -> Option<()> {
    let Ok(archive) = ZipArchive::from_slice(bytes) else { return zip_without_directory(search, bytes) };
    let mut files = Vec::new();
    for header in archive.entries() {
        search.count_file()?;
        let header = header.ok()?;
        let path = header.file_path();
        let name = &*String::from_utf8_lossy(path.as_bytes());
        let entry = archive.get_entry(header.wayfinder()).ok()?;
        let packed = entry.data();
        files.push(entry.compressed_data_range());
        // Some programs go by these names instead.
        let local = entry.local_header();
        let fields = header.extra_fields().chain(local.extra_fields());
        let unicode =
            fields.filter(|it| it.0 == ExtraFieldId::INFO_ZIP_UNICODE_PATH).filter_map(|it| it.1.get(5..));
        search.spend(local.extra_fields().remaining_bytes().len() + local.file_path().as_bytes().len())?;
        for other in unicode.chain([local.file_path().as_bytes()]) {
            search.check_name(&String::from_utf8_lossy(other));
        }
        match header.compression_method() {
            _ if header.flags().is_encrypted() => {
                search.note_encrypted(false);
                search.check_listed(name)?;
            }
            CompressionMethod::STORE => {
                // Entries may overlap.
                let file = File { name, content: packed };
                search.spend(if search.needs_all(&file) { packed.len() } else { 0 })?;
                open(search, file);
            }
            CompressionMethod::DEFLATE if !packed.is_empty() => {
                let mut content = Vec::new();
                unpack(search, name, &mut Reader(packed), &mut content)?;
                open(search, File { name, content: &content });
            }
            // Of a rarer method only the name is known.
            _ => search.check_listed(name)?,
        }
    }
    if has_unlisted_files(bytes, files) { zip_without_directory(search, bytes) } else { Some(()) }
}

/// Reads the header of one member of a gzip file (RFC 1952), and checks its name.
fn gzip_header(search: &mut Search<'_>, reader: &mut Reader<'_>) -> Option<()> {
    let flags = reader.take(10)?[3];
    if flags & 4 != 0 {
        let length = reader.number(2)?;
        reader.take(length)?;
    }
    let mut texts = [None; 2];
    for (text, flag) in texts.iter_mut().zip([8, 16]) {
        if flags & flag != 0 {
            *text = Some(reader.take(memchr::memchr(0, reader.0)? as u64 + 1)?);
        }
    }
    reader.take(u64::from(flags & 2))?;
    search.check_name(&until_nul(texts[0].unwrap_or_default()));
    search.count_file()
}

/// Opens a gzip file, whose members together are one file.
pub(super) fn gzip(search: &mut Search<'_>, file: &File<'_>, open: Open<'_>) -> Option<()> {
    let name = file.name.rsplit_once('.').map_or("", |it| it.0);
    let mut reader = Reader(file.content);
    let mut content = Vec::new();
    loop {
        gzip_header(search, &mut reader)?;
        let has_ended = unpack(search, name, &mut reader, &mut content)?;
        if !(has_ended && reader.take(8).is_some() && reader.0.starts_with(b"\x1f\x8b")) {
            open(search, File { name, content: &content });
            return Some(());
        }
    }
}

pub(super) fn tar(search: &mut Search<'_>, bytes: &[u8], open: Open<'_>) -> Option<()> {
    let mut reader = Reader(bytes);
    let mut announced = None;
    while let Some(header) = reader.take(512).filter(|it| it[0] != 0) {
        search.count_file()?;
        let size = u64::from_str_radix(until_nul(&header[124..136]).trim(), 8).ok()?;
        // Programs disagree on an entry with two sizes, and on a link or a folder with one.
        let is_clear = announced.take().is_none_or(|it| it == size);
        (is_clear && (size == 0 || !(b'1'..=b'6').contains(&header[156]))).then_some(())?;
        let content = reader.take(size)?;
        reader.take(size.next_multiple_of(512) - size);
        match header[156] {
            // These entries hold the long name of the next one.
            b'L' => drop(search.check_name(&until_nul(content))),
            b'x' => {
                for record in String::from_utf8_lossy(content).lines() {
                    match record.split_once(' ').and_then(|it| it.1.split_once('=')) {
                        Some(("path", name)) => {
                            search.count_file()?;
                            search.check_name(name);
                        }
                        Some(("size", size)) => announced = Some(size.parse::<u64>().ok()?),
                        _ => {}
                    }
                }
            }
            b'5' => {}
            _ => open(search, File { name: &until_nul(&header[..100]), content }),
        }
    }
    reader.0.iter().all(|it| *it == 0).then_some(())
}

/// Lists the values of a MAPI property whose size varies. `tag` is its type and its id.
fn values<'a>(properties: &'a [u8], tag: &[u8; 4]) -> Vec<&'a [u8]> {
    let start = [&tag[..], &[1, 0, 0, 0]].concat();
    let value = |at: usize| {
        let mut reader = Reader(&properties[at + start.len()..]);
        let length = reader.number(4)?;
        reader.take(length)
    };
    memmem::find_iter(properties, &start).take(4).filter_map(value).collect()
}

/// Opens Outlook's `winmail.dat` (MS-OXTNEF).
pub(super) fn tnef(search: &mut Search<'_>, bytes: &[u8], open: Open<'_>) -> Option<()> {
    let mut reader = Reader(bytes.get(6..)?);
    let mut name = String::new();
    // Some programs add a line break.
    while reader.0.len() > 2 {
        search.count_file()?;
        let is_cut = search.quote == Quote::Cut;
        if is_cut && reader.0.len() < ATTRIBUTE_HEAD_BYTES {
            break;
        }
        let (id, length) = reader.take(1).and(reader.number(4)).zip(reader.number(4))?;
        let value = reader.take(if is_cut { length.min(reader.0.len() as u64) } else { length })?;
        reader.take(2);
        match id {
            TITLE => {
                name = until_nul(value);
                search.check_name(&name);
            }
            DATA => open(search, File { name: &name, content: value }),
            PROPERTIES => {
                search.spend(value.len())?;
                let narrow = values(value, b"\x1e\0\x07\x37").into_iter().map(until_nul);
                for long in narrow.chain(values(value, b"\x1f\0\x07\x37").into_iter().map(utf16)) {
                    search.check_name(&long);
                }
                // An enclosed message follows an id of 16 bytes.
                let objects = values(value, b"\x0d\0\x01\x37").into_iter().filter_map(|it| it.get(16..));
                for content in objects.chain(values(value, b"\x02\x01\x01\x37")) {
                    search.spend(content.len())?;
                    open(search, File { name: &name, content });
                }
            }
            _ => {}
        }
    }
    Some(())
}
