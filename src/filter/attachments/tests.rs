//! Tests of banned files in each kind of container, and of the bounds.

use std::io::Write;

use miniz_oxide::deflate::compress_to_vec;
use rawzip::{CompressionMethod, ZipArchiveWriter};

use super::*;

const PROGRAM: &[u8] = b"MZ\x90\0\x03\0\0\0";
const UNSEARCHED: &str = "which cannot be searched to its end";

fn part(name: &str, content: &[u8]) -> String {
    let content = data_encoding::BASE64_MIME.encode(content);
    format!(
        "Content-Disposition: attachment; filename=\"{name}\"\r\nContent-Transfer-Encoding: base64\r\n\r\n{content}"
    )
}

fn multipart(boundary: &str, parts: &[String]) -> String {
    let parts = String::from_iter(parts.iter().map(|it| format!("--{boundary}\r\n{it}\r\n")));
    format!("Content-Type: multipart/mixed; boundary={boundary}\r\n\r\n{parts}--{boundary}--\r\n")
}

fn found_with(more: &str, message: &str) -> String {
    let usual = Vec::from(BannedExtensions::recommended()).join(" ");
    find_banned(message.as_bytes(), &BannedExtensions::parse(&format!("{usual} {more}")).unwrap())
        .banned
        .join("; ")
}

fn found(name: &str, content: &[u8]) -> String {
    found_with("", &multipart("a", &["\r\nHello".into(), part(name, content)]))
}

fn zip(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = ZipArchiveWriter::new(Vec::new());
    for (name, content) in files {
        let (mut entry, config) =
            archive.new_file(*name).compression_method(CompressionMethod::DEFLATE).start().unwrap();
        let mut counter = config.wrap(std::io::sink());
        counter.write_all(content).unwrap();
        entry.write_all(&compress_to_vec(content, 1)).unwrap();
        entry.finish(counter.finish().unwrap().1).unwrap();
    }
    archive.finish().unwrap()
}

fn tar_entry(kind: char, name: &str, content: &[u8]) -> Vec<u8> {
    let header = format!("{name:\0<124}{:\0<32o}{kind:\0<101}{:\0<255}", content.len(), "ustar");
    [header.as_bytes(), content, &vec![0; content.len().next_multiple_of(512) - content.len()]].concat()
}

fn with_checksum(mut entry: Vec<u8>) -> Vec<u8> {
    let sum = entry[..512].iter().copied().map(u32::from).sum::<u32>() + 8 * 32;
    entry[148..154].copy_from_slice(format!("{sum:06o}").as_bytes());
    entry
}

fn gzip(content: &[u8]) -> Vec<u8> {
    [&b"\x1f\x8b\x08\0\0\0\0\0\0\x03"[..], &compress_to_vec(content, 1), &[0; 8]].concat()
}

fn tar_gz(name: &str, content: &[u8]) -> Vec<u8> {
    gzip(&tar_entry('0', name, content))
}

fn tnef(attributes: &[(u32, &[u8])]) -> Vec<u8> {
    let attribute = |(id, value): &(u32, &[u8])| {
        [&[2][..], &id.to_le_bytes(), &(value.len() as u32).to_le_bytes(), value, &[0; 2]].concat()
    };
    b"\x78\x9f\x3e\x22\x01\0".iter().copied().chain(attributes.iter().flat_map(attribute)).collect()
}

#[test]
fn a_file_counts_by_its_name_and_by_its_first_bytes() {
    assert_eq!(found("invoice.pdf.EXE. ", b"text"), "invoice.pdf.EXE.");
    assert_eq!(found("invoice.pdf", PROGRAM), "invoice.pdf, which is a renamed .exe file");
    let image = [&[0; 0x8001][..], b"CD001", &[0; 9000]].concat();
    assert_eq!(found("scan.dat", &image), "scan.dat, which is a renamed .iso file");
    assert_eq!(found("a.zip", &zip(&[("b", &image)])), "b in a.zip, which is a renamed .iso file");
    for (name, content) in
        [("example.com.pdf", &b"%PDF-1.7"[..]), ("exe", b"MZ is a text"), ("empty.zip", b"")]
    {
        assert_eq!(found(name, content), "");
    }
    assert!(find_banned(part("a.exe", PROGRAM).as_bytes(), &BannedExtensions::default()).banned.is_empty());
}

#[test]
fn a_text_is_no_archive_whatever_stands_where_a_mark_would() {
    for (at, word) in [(256, "mustard"), (7, "**ACE**"), (0, "conectix"), (0x8001, "CD001")] {
        assert_eq!(
            found("a.txt", format!("{}{word}{}", " ".repeat(at), " and more".repeat(99)).as_bytes()),
            ""
        );
    }
    assert_eq!(found("a.pdf", &[&[0; 256][..], b"mustard", &[7; 900]].concat()), "");
}

#[test]
fn each_way_to_name_a_part_counts() {
    for message in [
        "Content-Type: text/plain; name=run.js\r\nContent-Disposition: attachment; filename=a.txt\r\n\r\nx",
        "Content-Type: text/plain\r\nContent-Type: text/plain; name=run.js\r\n\r\nx",
        "Content-Disposition: attachment;\r\n filename*0*=utf-8''run%2E; filename*1=js\r\n\r\nx",
        "Content-Disposition: attachment; x*=''; filename=\"run.js\"\r\n\r\nx",
        "Content-Type: text/plain; name=\"=?utf-8?b?cnVuLmpz?=\"\r\n\r\nx",
        "Content-Type: multipart/mixed; boundary=absent; name=run.js\r\n\r\nx",
        "Content-Type: message/rfc822\r\n\r\nContent-Type: text/plain; name=run.js\r\n\r\nx",
        "Content-Type: multipart/digest; boundary=a\r\n\r\n--a\r\n\r\nContent-Type: a/b; name=run.js\r\n\r\nx",
        "Subject: x\r\n\r\nbegin 644 run.js\r\nM86)C\r\n",
    ] {
        assert_eq!(found_with("", message), "run.js", "{message}");
    }
    assert_eq!(found("forwarded.eml", part("run.js", b"x").as_bytes()), "run.js in forwarded.eml");
}

#[test]
fn containers_are_searched() {
    let large = [PROGRAM, &[7; 9000]].concat();
    let inner = zip(&[("notes.txt", b"hi"), ("docs/scan.pdf", &large)]);
    assert_eq!(
        found("a.zip", &zip(&[("b.dat", &inner)])),
        "docs/scan.pdf in b.dat in a.zip, which is a renamed .exe file"
    );
    assert_eq!(found("a.tar.gz", &tar_gz("run.js", b"x")), "run.js in a.tar in a.tar.gz");
    let script = zip(&[("run.js", b"x")]);
    for hidden in [script[..50].to_vec(), [script.clone(), zip(&[("ok.txt", b"x")])].concat()] {
        assert_eq!(found("a.zip", &hidden), format!("run.js in a.zip; a.zip, {UNSEARCHED}"));
    }
    for stub in [&b"A stub"[..], b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", &tnef(&[])] {
        assert!(found("late.zip", &[stub, &script].concat()).ends_with("run.js in late.zip"));
    }
    assert_eq!(found("report.docx", &zip(&[("word/document.xml", &[b' '; 9000]), ("empty/", b"")])), "");

    let long_name = b"\x1f\0\x07\x37\x01\0\0\0\x0a\0\0\0a\0.\0j\0s\0\0\0";
    let winmail = tnef(&[(0x1_8010, b"A~1.TXT\0"), (0x6_800f, &script), (0x6_9005, long_name)]);
    assert_eq!(found("winmail.dat", &winmail), "run.js in A~1.TXT in winmail.dat; a.js in winmail.dat");
    assert_eq!(found("winmail.dat", &tnef(&[(0x1_8010, b"A.PDF\0"), (0x6_800f, b"%PDF")])), "");
}

#[test]
fn archives_count_as_each_program_reads_them() {
    let script = tar_entry('0', "run.js", b"x");
    let plain = tar_entry('0', "ok.txt", b"x");
    let members = [gzip(&script[..100]), gzip(&script[100..])].concat();
    assert_eq!(found("a.tgz", &members), "run.js in a in a.tgz");
    assert_eq!(found("a.tgz", &[gzip(&plain), vec![0; 900]].concat()), "");
    let sized = |size| [tar_entry('x', "pax", format!("9 size={size}\n").as_bytes()), plain.clone()].concat();
    assert_eq!(found("a.tar", &sized(1)), "");
    for unclear in [sized(0), tar_entry('1', "link", &script), [plain.clone(), vec![0; 512], script].concat()]
    {
        assert_eq!(found("a.tar", &unclear), format!("a.tar, {UNSEARCHED}"));
    }
    let mut oldest = tar_entry('0', "run.js", b"x");
    oldest[257..262].fill(0);
    assert_eq!(found("a", &with_checksum(oldest)), "run.js in a");
    for name in [&b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1"[..], b"MZ-report"] {
        let mut first = tar_entry('0', "", b"x");
        first[..name.len()].copy_from_slice(name);
        assert_eq!(
            found("a", &[with_checksum(first), tar_entry('0', "run.js", b"x")].concat()),
            "run.js in a"
        );
    }
    assert_eq!(found("a.js::$DATA", b"x"), "a.js::$DATA");
    let mut two_names = zip(&[("a.txt", b"x")]);
    two_names[30..35].copy_from_slice(b"ab.js");
    assert_eq!(found("a.zip", &two_names), "ab.js in a.zip");
    let uuencoded = format!("\r\nbegin 644 a.pdf\r\nM35J0{}\r\n`\r\nend\r\n", "`".repeat(56));
    assert_eq!(found_with("", &uuencoded), "a.pdf, which is a renamed .exe file");
}

/// Searches a message of the subtype `kind` that quotes `file`, and has `end` after it.
fn found_in_bounce(file: &[u8], kind: &str, end: &str) -> String {
    let quoted = multipart("b", &[part("a.docx", file)]).replace("--b--\r\n", end);
    let parts = ["\r\nNo such user".into(), format!("Content-Type: message/rfc822\r\n\r\n{quoted}")];
    found_with("", &multipart("a", &parts).replacen("mixed", kind, 1))
}

#[test]
fn an_archive_that_a_bounce_has_cut_counts_only_by_its_names() {
    let cut = |name| zip(&[(name, b"x")])[..50].to_vec();
    let results = ["a.xml", "run.js"].map(|name| found_in_bounce(&cut(name), "report", ""));
    assert_eq!(results, ["", "run.js in a.docx"]);
    for (kind, end) in [("mixed", ""), ("report", "--b--\r\n")] {
        assert_eq!(found_in_bounce(&cut("a.xml"), kind, end), format!("a.docx, {UNSEARCHED}"));
    }
    // The directory of a stored file within it is then the last one.
    let with_chart = [cut("chart.xlsx"), zip(&[("sheet.xml", b"x")])].concat();
    assert_eq!(found_in_bounce(&with_chart, "report", ""), "");
    let winmail = |name| tnef(&[(0x1_8010, b"A\0"), (0x6_800f, &zip(&[(name, b"x")]))]);
    for end in 6..80 {
        assert_eq!(found_in_bounce(&winmail("a.xml")[..end], "report", ""), "", "{end}");
    }
    assert_eq!(found_in_bounce(&winmail("run.js")[..80], "report", ""), "run.js in A in a.docx");
}

#[test]
fn a_feigned_bounce_excuses_no_other_damage() {
    let mut spoiled = zip(&[("a", b"x"), ("setup.img", b"x")]);
    // The first file's data begins with a kind of block that does not exist.
    spoiled[31] = 0xff;
    let script = tar_entry('0', "run.js", b"x");
    for file in [
        spoiled,
        zip(&[("inner.zip", b"x")])[..50].to_vec(),
        [tar_entry('1', "link", b"x"), script.clone()].concat(),
        gzip(&script)[..30].to_vec(),
    ] {
        assert_eq!(found_in_bounce(&file, "report", ""), format!("a.docx, {UNSEARCHED}"));
    }
}

#[test]
fn the_names_in_rar_and_7z_count() {
    let rar4 = |name: &[u8]| {
        let header = [
            &[0, 0, 0x74, 0, 0x80, 32 + name.len() as u8, 0, 1][..],
            &[0; 18],
            &[name.len() as u8, 0, 0, 0, 0, 0],
        ];
        [b"Rar!\x1a\x07\0\0\0\x73\0\0\x0d\0\0\0\0\0\0\0", &header.concat()[..], name, b"x"].concat()
    };
    let rar5 = |name: &[u8]| {
        let header = [0, 0, 0, 0, 9 + name.len() as u8, 2, 2, 1, 0, 1, 0, 0, 0, name.len() as u8];
        [b"Rar!\x1a\x07\x01\0\0\0\0\0\x03\x01\0\0", &header[..], name, b"x"].concat()
    };
    for rar in [&rar4 as &dyn Fn(&[u8]) -> Vec<u8>, &rar5] {
        assert_eq!([b"run.js", b"ok.txt"].map(|it| found("a.rar", &rar(it))), ["run.js in a.rar", ""]);
        assert!(found("a.rar", &rar(b"inner.zip")).ends_with(UNSEARCHED));
    }
    assert_eq!(found("a.7z", include_bytes!("../testdata/script.7z")), "run.js in a.7z");
    assert_eq!(found("a.7z", include_bytes!("../testdata/script-plain-header.7z")), "run.js in a.7z");
    assert_eq!(found("a.7z", include_bytes!("../testdata/script-lzma2-header.7z")), "run.js in a.7z");
    assert!(found("a.7z", include_bytes!("../testdata/hidden-names.7z")).contains("hides even the names"));
}

#[test]
fn macros_and_passwords_count_only_if_the_list_has_them() {
    let old_office =
        [&b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1"[..], &[0; 50_000], b"_\0V\0B\0A\0_\0P\0R\0O\0J\0E\0C\0T\0"]
            .concat();
    for (entry, content, remark) in [
        ("macros", zip(&[("word/vbaProject.bin", b"x")]), "macros"),
        ("macros", old_office, "macros"),
        ("encrypted-archive", include_bytes!("../testdata/password.7z").to_vec(), "a password"),
    ] {
        let results = ["", entry].map(|more| found_with(more, &part("file", &content)));
        assert_eq!(results, [String::new(), format!("file, which has {remark}")]);
    }
}

#[test]
fn what_lies_beyond_a_bound_counts_as_banned() {
    let nested = |depth| (0..depth).fold(b"Plain".to_vec(), |file, _| zip(&[("a", &file)]));
    assert_eq!(found("a.zip", &nested(10)), "");
    let large = zip(&[("a.zip", &vec![0; 50 << 20])]);
    let deep = (0..21).fold("\r\nx".into(), |part, level| multipart(&format!("b{level}x"), &[part]));
    // Five bytes hold four empty blocks.
    let blocks = [&b"\x1f\x8b\x08\0\0\0\0\0\0\x03"[..], &b"\x02\x08\x20\x80\0".repeat(70_000), b"\x03\0"];
    for message in [
        part("a.gz", &blocks.concat()),
        format!("\r\n{}", "begin 644 a\r\nM\r\n".repeat(20_001)),
        part("a.zip", &nested(11)),
        multipart("a", &vec![part("a.zip", &large); 3]),
        multipart("a", &vec!["\r\nx".into(); 20_001]),
        format!("Content-Type: text/plain; {} name=run.js\r\n\r\nx", "a=b;".repeat(2000)),
        deep,
    ] {
        assert!(found_with("", &message).contains(UNSEARCHED), "{message:.80}");
    }
    assert_eq!(found_with("", &"a".repeat(50 << 20)), "");
    let quickly = |file| {
        find_banned_quickly(part("a.zip", file).as_bytes(), &BannedExtensions::recommended())
            .map(|it| it.banned)
    };
    assert_eq!([quickly(&large), quickly(&nested(2))], [None, Some(Vec::new())]);
}

#[test]
fn no_damage_to_an_archive_breaks_the_search() {
    let seven_zip = include_bytes!("../testdata/script.7z").to_vec();
    for archive in [
        seven_zip,
        signed(Some(b"Subject: x\r\n\r\nx"), true),
        zip(&[("a", &tar_gz("b", b"x"))]),
        tar_gz("b", b"x"),
        tnef(&[(0x6_9005, b"\x0d\0\x01\x37\x01\0\0\0\x11\0\0\0")]),
    ] {
        for (at, byte) in (0..archive.len()).flat_map(|at| [0, 0x7f, 0xff].map(|byte| (at, byte))) {
            let mut damaged = archive.clone();
            damaged[at] = byte;
            assert!(found("a", &damaged).len() + found("a", &archive[..at]).len() < 2000);
        }
    }
}

/// Wraps `content` as `SignedData`. Outlook leaves the lengths open, and cuts the content into pieces.
fn signed(content: Option<&[u8]>, is_streamed: bool) -> Vec<u8> {
    let definite =
        |tag: u8, body: &[u8]| [&[tag, 0x84][..], &(body.len() as u32).to_be_bytes(), body].concat();
    let wrap = |tag: u8, body: &[u8]| {
        if is_streamed { [&[tag, 0x80][..], body, &[0, 0]].concat() } else { definite(tag, body) }
    };
    let pieces = |bytes: &[u8]| Vec::from_iter(bytes.chunks(7).flat_map(|it| definite(4, it)));
    let octets = |bytes: &[u8]| if is_streamed { wrap(0x24, &pieces(bytes)) } else { definite(4, bytes) };
    let oid = |last: u8| [&b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07"[..], &[last]].concat();
    let inner = wrap(0x30, &[oid(1), content.map(|it| wrap(0xa0, &octets(it))).unwrap_or_default()].concat());
    let data = wrap(0x30, &[&b"\x02\x01\x01\x31\x00"[..], &inner, b"\x31\x00"].concat());
    wrap(0x30, &[oid(2), wrap(0xa0, &data)].concat())
}

#[test]
fn a_signature_hides_no_file() {
    let message = multipart("b", &[part("setup.bat", b"rem")]);
    for is_streamed in [false, true] {
        let wrapped = signed(Some(message.as_bytes()), is_streamed);
        assert_eq!(found("smime.p7m", &wrapped), "setup.bat in smime.p7m");
        assert_eq!(found("scan.dat", &zip(&[("a", &wrapped)])), "setup.bat in a in scan.dat");
        assert_eq!(found("a.exe.p7m", &signed(Some(b"x"), is_streamed)), "a.exe in a.exe.p7m");
        assert!(found("smime.p7m", &wrapped[..60]).contains(UNSEARCHED));
        assert_eq!(found("smime.p7s", &signed(None, is_streamed)), "");
    }
}

#[test]
fn a_name_that_is_shown_backward_hides_no_program() {
    assert!(found("invoice\u{202e}fdp.exe", b"x").ends_with(".exe"));
}

#[test]
fn a_file_that_may_hold_others_is_reported_unless_it_is_opened() {
    let far_in = |start: &[u8], sign: &[u8]| [start, &vec![b' '; 100_000], sign].concat();
    let ole = |stream: &str| {
        far_in(b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", &Vec::from_iter(stream.bytes().flat_map(|it| [it, 0])))
    };
    for (name, content, expected) in [
        ("a.pdf", far_in(b"%PDF-1.7", b"/Type /EmbeddedFile"), true),
        ("a.pdf", far_in(b"%PDF-1.7", b"/Type /Page"), false),
        ("a.rtf", far_in(b"{\\rtf1", b"{\\*\\objdata 01}"), true),
        ("a.msg", ole("__attach_version1.0_#00000000"), true),
        ("a.doc", ole("WordDocument"), false),
        ("a.docx", zip(&[("word/embeddings/oleObject1.bin", &ole("\x01Ole10Native"))]), true),
        ("a.docx", zip(&[("word/document.xml", b"<w/>")]), false),
        ("a.xz", b"\xfd7zXZ\0\0".into(), true),
        ("smime.p7m", signed(Some(b"\r\nHello"), false), true),
        ("smime.p7s", signed(None, false), false),
        ("a.p7m", b"-----BEGIN CMS-----\nMIAG\n-----END CMS-----".into(), true),
        ("a.MHT", b"MIME-Version: 1.0".into(), true),
    ] {
        let searched = find_banned(part(name, &content).as_bytes(), &BannedExtensions::parse("exe").unwrap());
        assert_eq!((searched.banned.len(), searched.has_unopened), (0, expected), "{name}");
    }
}

#[test]
fn a_short_uuencoded_file_is_found() {
    assert_eq!(found_with("", "\r\nbegin 644 setup.bat\r\n#<F5M\r\n`\r\nend\r\n"), "setup.bat");
    assert_eq!(found_with("", "\r\nbegin 644 setup.bat\r\n!<@  \r\n \r\nend\r\n"), "setup.bat");
    assert_eq!(found_with("", "\r\nbegin 9 to edit setup.bat\r\nAnd then stop.\r\n"), "");
}
