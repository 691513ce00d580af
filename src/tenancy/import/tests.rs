//! Tests of mailbox files in the forms that other programs write.

use super::address::claimed_domain;
use super::mailbox_list::{ImportOptions, Interface, read, read_typed};
use super::{export, workbook};

/// Returns the names and notes, or the error.
fn with(options: &ImportOptions, file: impl AsRef<[u8]>) -> String {
    match read(file.as_ref(), "d.example", options) {
        Ok(list) => list.names.into_iter().chain(list.notes).collect::<Vec<_>>().join(" "),
        Err(error) => format!("error: {error:#}"),
    }
}

fn names(file: impl AsRef<[u8]>) -> String {
    with(&ImportOptions::default(), file)
}

#[test]
fn encoding_separator_title_and_column_order_change_nothing() {
    let encodings: [fn(&str) -> Vec<u8>; 6] = [
        |text| text.into(),
        |text| format!("\u{feff}{text}").into(),
        |text| encoding_rs::WINDOWS_1252.encode(text).0.into(),
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    let mut rows = [
        ["Courriel", "Name", "Room"],
        ["Büro@D.example", "\"Büro, Süd; 2\"", "1"],
        ["it@d.example", "IT", ""],
    ];
    for _ in 0..3 {
        rows.iter_mut().for_each(|row| row.rotate_left(1));
        for separator in [",", ";", "\t", "|"] {
            for title in
                ["", "#TYPE Mailbox\n", "Made by root@e.example today\n\n", &format!("sep={separator}\n")]
            {
                for (encode, end) in
                    encodings.iter().flat_map(|encode| ["\n", "\r\n", "\r"].map(|end| (encode, end)))
                {
                    let text = format!("{title}{}", rows.map(|row| row.join(separator)).join("\n"))
                        .replace('\n', end);
                    assert_eq!(names(encode(&text)), "büro it", "{text:?}");
                }
            }
        }
    }
}

#[test]
fn files_as_directories_export_them() {
    for file in [
        "a@d.example\nb@d.example\nc@d.example\n\x1a",
        "```\na@d.example,A\0\nb@d.example,B\nc@d.example,C\n```",
        "a@d.example, b@d.example, c@d.example",
        "a@d.example\n# gone@d.example\nb@d.example\nc@d.example\n",
        "A, X <a@d.example>; B <b@d.example>; c@d.example",
        "Email\nA X <a@d.example>\n\"X, B\" <b@d.example>\nMAILTO:c@d.example?subject=x\n",
        "Doe, A <a@d.example>; Roe, B <b@d.example>; Poe, C <c@d.example>",
        "Doe, A <a@d.example>; Roe, B <b@d.example>;\nC <c@d.example>\n",
        "Doe, A <a@d.example>\nB Roe <b@d.example>\nc@d.example\n",
        "mailto:a@d.example\nmailto:%62@d.example\nmailto:%63@d.example\n",
        "\nName     Size PrimarySmtpAddress\n----     ---- ------------------\nÄ Doe       1 a@d.example\n\
         Roe, B 123456 b@d.example\n              c@d.example\n",
        "'a@d.example'\n<b@d.example>\n c@D.EXAMPLE. \n",
        "# recipients\na@d.example OK\nb@d.example\tOK\n#old@d.example OK\nc@d.example    x\n",
        "\nPrimarySmtpAddress\n------------------\na@d.example   \nb@d.example\nc@d.example\n\n",
        "proxyAddresses\nSMTP:a@d.example;smtp:b@d.example;X500:/o=Org/ou=Group (F)/cn=a\nSMTP:c@d.example\n",
        "SMTP:a@d.example;X400:C=US;A= ;P=Org;smtp:b@d.example\nSMTP:c@d.example;sip:x@d.example;smtp:c@d.example\n",
        "Name,EmailAddresses\nA,SIP:x@d.example smtp:a@d.example SPO:SPO_1@SPO_2 SMTP:b@d.example\nC,\"{SMTP:c@d.example}\"",
        "Name,Proxy addresses\nA,X500:/o=Org+SMTP:a@d.example+smtp:b@d.example+smtp:c@d.example\n",
        "Name;Email;Aliases\nA;a@d.example;b@d.example, c@d.example\n",
        "Email,Aliases,Note\na@d.example,\"b@d.example\nc@d.example\",\"two\nlines\"\n",
        "Name,Email Address [Required],Recovery Email\nA,a@d.example,a@e.example\nB,b@d.example,\nC,c@d.example,\n",
        "#;Login;Mail\n1;a@d.example;a@d.example\n2;;b@d.example\n#;Login;Mail\n3;c@d.example;c@d.example\n",
    ] {
        assert_eq!(names(file), "a b c", "{file:?}");
    }
    assert_eq!(
        names("@d.example\n\"\"\"front desk\"\"@d.example\"\n#all@d.example\na|b@d.example"),
        " #all a|b front desk"
    );
    assert_eq!(names(b"b\xc3\xbcro@d.example,B\xfcro\n"), "büro");
}

#[test]
fn invisible_characters_are_trimmed_at_the_ends_and_named_within() {
    for c in
        "\u{200b}\u{feff}\u{2060}\u{ad}\u{200c}\u{200d}\u{a0}\u{202f}\u{200e}\u{3000}\u{3164}\u{fe0f}".chars()
    {
        assert_eq!(
            names(format!("Email\n{c}a@d.example{c}\nB <{c}b@d.example>\nsmtp:{c}c@d.example")),
            "a b c"
        );
        for address in [format!("b{c}b@d.example"), format!("b{c}@d.example"), format!("b@d.exa{c}mple")] {
            for file in
                [format!("Email\n\n{address}\na@d.example"), format!("A;a@d.example\r\n\r\nB;{address}")]
            {
                let said = names(&file);
                let code = format!("character U+{:04X} ", u32::from(c));
                assert!(said.starts_with("error: line 3: ") && said.contains(&code), "{file:?}: {said}");
            }
        }
    }
}

#[test]
fn doubt_is_an_error_or_a_note() {
    for (file, start) in [
        ("a@d.example\nb@e.example\n", "error: line 2: b@e.example is not of d.example"),
        ("a@d.example\nx\n", "error: line 2"),
        ("Email\na.d.example\nb@d.example\n", "error: line 2"),
        ("a@d.example\na b@d.example\n", "error: line 2"),
        ("a b@d.example\nc@d.example\n", "error: line 1"),
        ("{SMTP:a@d.example, smtp:b@d.example...}", "error: line 1"),
        ("a@d.example,\"A\nb@d.example,B\n", "error: line 1: a field goes on over several lines"),
        ("a@d.example,\"\nb@d.example,B\n", "error: line 1: a field goes on over several lines"),
        ("a.d.example\nb@d.example\n", "error: line 1: `a.d.example` has no @"),
        ("a@d.example, b@@d.example, c@d.example", "error: line 1"),
        ("Doe, A <a@d.example>; Roe, B <b@@d.example>; Poe, C <c@d.example>", "error: line 1"),
        ("UserPrincipalName,PrimarySmtpAddress\na@d.example,b@d.example\n", "error: two columns have"),
        ("Address\n", "error: it has no addresses"),
        ("", "error: it has no addresses"),
        ("PK\x03\x04", "error: it is a workbook"),
        ("Old;New\na@d.example;b@d.example\n", "error: two columns have addresses: name one with --column"),
        ("Old,New\na@d.example,b@d.example\n", "a column 2 `New` has further addresses"),
        ("Manager,Email\na@d.example,b@d.example\n", "b column 1 `Manager` has further addresses"),
        ("Mail\nSMTP:a@d.example;smtp:a@e.example\n", "a addresses of other domains skipped: 1"),
    ] {
        assert!(names(file).starts_with(start), "{file:?}: {}", names(file));
    }
}

#[test]
fn options_settle_a_doubt() {
    let read = |columns: &[&str]| {
        let columns = columns.iter().map(|name| name.to_string()).collect();
        let file = "Old;New Mail\na@d.example;b@d.example\nc@e.example;\n";
        with(&ImportOptions { columns, skip_other_domains: true, ..ImportOptions::default() }, file)
    };
    assert_eq!([read(&["new mail"]), read(&["2"])], ["b", "b"]);
    assert_eq!(read(&["1", "2"]), "a b addresses of other domains skipped: 1, such as c@e.example in line 3");
    assert_eq!(read(&["3"]), "error: it has no column `3`; choose from 1 `Old`, 2 `New Mail`");
}

#[test]
fn an_export_holds_no_formula_and_loads_again_unchanged() {
    let signs = || "=+-@\"'\\,;| <>{}#.:`aü＝“".chars();
    let pairs = signs().flat_map(|a| signs().flat_map(move |b| [format!("{a}{b}x"), format!("{a}x{b}")]));
    for name in pairs.chain(["", "*", "smtp:a", "mailto:a?b", "sep=a", "a@d.example b"].map(String::from)) {
        let file = export::csv([name.as_str()].into_iter(), &Default::default(), "d.example");
        let line = file.lines().nth(1).unwrap();
        assert!(
            line.starts_with("\"\"\"") || line.starts_with(|c: char| c == '<' || c.is_alphanumeric()),
            "{line}"
        );
        assert_eq!(names(&file), name, "{file:?}");
    }
}

#[test]
fn a_cut_anywhere_in_the_last_address_is_reported() {
    let options = ImportOptions { reports_cut: true, ..ImportOptions::default() };
    for start in ["a@d.example\n", "Name;Mail\nA;a@d.example\nB;", "\"Mail\"\n\"a@d.example\"\n\""] {
        for length in 1..="bb@d.example".len() {
            let file = format!("{start}{}", &"bb@d.example"[..length]);
            let list = read(file.as_bytes(), "d.example", &options).unwrap();
            let is_whole = length == "bb@d.example".len();
            assert_eq!((list.cut_short.is_none(), list.names.len() == 2), (is_whole, is_whole), "{file:?}");
        }
    }
    let cut_in_a_name = read(b"Name;Mail\nA;a@d.example\nB", "d.example", &options).unwrap();
    assert_eq!(cut_in_a_name.cut_short.unwrap(), "line 3 ends before its last column");
}

#[test]
fn advice_for_customers_names_no_flag_or_command() {
    for interface in [Interface::Panel, Interface::Api] {
        for file in ["", "a@e.example\n", "A;B\na@d.example;b@d.example\n", "A,B\na@d.example,b@d.example\n"]
        {
            let is_for_a_shell = |said: String| said.contains("--") || said.contains("holdfast");
            assert!(is_for_a_shell(names(file)), "{file:?}");
            assert!(!is_for_a_shell(with(&ImportOptions { interface, ..ImportOptions::default() }, file)));
        }
    }
}

#[test]
fn domains_are_claimed_as_people_type_them() {
    for typed in
        [" Bücher.Example. ", "@bücher.example", "IT <it@BÜCHER.example>", "https://www.bücher.example:8/a?b"]
    {
        assert_eq!(claimed_domain(typed).unwrap(), "xn--bcher-kva.example", "{typed}");
    }
    for typed in [
        "",
        "example",
        "*.d.example",
        "192.0.2.1",
        "[192.0.2.1]",
        "a.example, it@b.example",
        "a.drill.invalid",
        "a/b.example",
    ] {
        assert!(claimed_domain(typed).is_err(), "{typed}");
    }
}

#[test]
fn aliases_are_read_in_brackets_and_between_any_separators() {
    for aliases in [
        r#"["SMTP:a@d.example","smtp:b@d.example","X500:/o=Org/cn=a","smtp:c@d.example"]"#,
        r#"[ "sip:x@d.example", "smtp:b@d.example", "smtp:c@d.example" ]"#,
        "['smtp:b@d.example', 'smtp:c@d.example']",
        "['b@d.example', 'c@d.example']",
        r#"@("b@d.example", "c@d.example")"#,
        "[b@d.example c@d.example]",
        "(b@d.example; c@d.example)",
        "b@d.example (c@d.example)",
        "b@d.example|c@d.example",
        "b@d.example | c@d.example",
        "b@d.example / c@d.example",
        "b@d.example+c@d.example",
        "smtp:b@d.example#smtp:c@d.example",
        "B <b@d.example>|C <c@d.example>",
    ] {
        for heading in ["proxyAddresses", "Aliases"] {
            let cell = aliases.replace('"', "\"\"");
            let file = format!(
                "Name,Mail,{heading}\nA,a@d.example,\"{cell}\"\nB,b@d.example,[]\nC,a@d.example,n/a\n"
            );
            assert_eq!(names(&file), "a b c", "{file}");
        }
    }
}

#[test]
fn directories_are_read_attribute_by_attribute() {
    for file in [
        "version: 1\n\n# a, staff\ndn: uid=a,dc=d\nmail: a@d.example\njpegPhoto:: /9j/4A==\nmailAlternateAddress: b@d.e\n \
         xample\n\ndn:: dWlkPWM=\nmailLocalAddress;x-old:: Y0BkLmV4YW1wbGU=\n\nsearch: 2\nresult: 0 Success\n",
        "dn: CN=A\r\nchangetype: add\r\nproxyAddresses: X400:C=US;A= ;P=Org\r\nproxyAddresses: SMTP:a@d.example\r\n\
         proxyAddresses: sip:x@d.example\r\nproxyAddresses: smtp:b@d.example\r\n\r\ndn: CN=C\r\nMAIL:c@d.example",
        "# name a@d.example\nzimbraMailAlias: b@d.example\nzimbraPrefMailSignature: Yours\nA\n\n\
         # distributionList c@d.example memberCount=1\nzimbraAliasTargetId: 7f\n\nmembers\na@d.example\n",
        "\nName           : A Doe\nAlias          : ad\nEmailAddresses : {SMTP:a@d.example, smtp:b@d.ex\n                 \
         ample}\n\nName           : C\nEmailAddresses : {SMTP:c@d.example}\n",
        "# name a@d.example\n# name b@d.example\n\n# name c@d.example\n",
        "mail: a@d.example\nmail: b@d.example\nmail: c@d.example\n",
    ] {
        assert_eq!(names(file), "a b c", "{file}");
    }
    assert_eq!(names("# name a@d.example\nzimbraMailCatchAllAddress: @d.example\n"), " a");
    let options = ImportOptions { columns: vec!["UID".into()], ..ImportOptions::default() };
    assert!(with(&options, "dn: uid=a\nuid: a\nmail: b@d.example\n").starts_with("a names without"));
}

#[test]
fn forwarders_and_bare_names_are_read_with_a_note() {
    for (file, start) in [
        (
            "a@d.example: b@d.example,x@e.example\nc@d.example: \"|/bin/x\"\n*: :fail: No one\n",
            "a b c it lists",
        ),
        (
            "a@d.example: x@e.example,\n\tb@d.example\nc@d.example\nx@d.example: :fail: Gone\n",
            "a b c it lists",
        ),
        ("a@d.example: b@d.example\nc: a@d.example\n\"front desk\": a\n", "a b c front desk it lists"),
        ("a@d.example -> b@d.example\nc@d.example => x@e.example\n", "a b c it lists"),
        ("# local\na: root\nb:\tc@d.example, /var/x\n", "a b c it lists"),
        ("a@d.example: :blackhole:\n*: owner\n", " a line 2: `*` is a catch-all"),
        ("A\nb\n\nc\n", "a b c names without a domain that were read as addresses of d.example: 3"),
        ("dn: uid=a\nmail: a@d.example\nmailAlias: b\nmailLocalAddress: c\n", "a b c names without"),
        ("a@d.example:b@d.example c@d.example\n", "a b c it lists"),
        ("a, b, c", "a b c names without"),
        ("a OK\nb OK\nc OK\n", "a b c names without"),
        ("a\tOK\nmail\tOK\n", "a mail names without"),
        ("Our staff\nUsername\na\nmail\nuser\n", "a mail user names without"),
        ("Name;Login;Aliases\nA Doe;a;b, c\n", "a b c names without"),
        ("user\na\n", "a line 1: `user` was taken for a heading"),
        ("Name,Room\nA,1\nB,2\n", "error: it has no addresses of d.example; if a column has the names"),
        ("a\nA Doe\n", "error: line 2: `A Doe` is no mailbox"),
        ("a\nb.d.example\n", "error: line 2"),
        ("error: denied\n", "error: line 1"),
    ] {
        assert!(names(file).starts_with(start), "{file:?}: {}", names(file));
    }
    let options = ImportOptions { columns: vec!["Konto".into()], ..ImportOptions::default() };
    for file in ["Ort;Konto\nUlm;a\nKiel;b\n", "Konto;Privat\na;x@e.example\nb;\n"] {
        assert!(with(&options, file).starts_with("a b names without"), "{file}");
    }
}

#[test]
fn a_star_is_the_catch_all() {
    assert_eq!(
        [names("a@d.example\n*@D.example\n"), names("a@d.example OK\n*@d.example OK\n")],
        [" a", " a"]
    );
    assert_eq!(Vec::from_iter(read_typed("*\n*@d.example", "d.example").unwrap()), [""]);
    assert!(names("a-*@d.example\n").contains("not a pattern"));
}

#[test]
fn no_address_or_alias_is_dropped_in_silence() {
    let missed = "further addresses of d.example that were not read: 1, such as `b@d.example` in line";
    for (file, part) in [
        ("Mail,Remark\na@d.example,also gets B@D.example's mail\n", missed),
        ("Mail,Aliases\na@d.example,alias=b@d.example!\n", missed),
        ("a@d.example REDIRECT b@d.example\n", missed),
        ("proxyAddresses\nSMTP:a@d.example;alias:b@d.example\n", missed),
        ("Sales Team b@d.example\nName,Mail\nA,a@d.example\n", missed),
        ("Mail,Nicknames\na@d.example,b\n", "column 2 `Nicknames` may have further aliases"),
        ("Mail,Other addresses,Aliases\na@d.example,b,c\n", "columns 2 `Other addresses`, 3 `Aliases` may"),
        ("a@d.example\n%@d.example\n", "not a pattern"),
        (
            r#"[{"mail":"a@d.example","proxyAddresses":["SMTP:a@d.example"]},{"mail":"b@d.example"}]"#,
            "known format",
        ),
        ("B,b@d.example (old)\nName,Mail\nA,a@d.example\n", missed),
        ("dn: cn=a\nmail: a@d.example\nuserPrincipalName: b@d.ex\n ample\n", missed),
        (r#"[{"mail":"b@d.example","proxyAddresses":["smtp:c@d.example"]}]"#, "in no known format"),
        ("b\nc\na@d.example\n", "line 1: `b` was taken for a heading"),
        ("Mail,Aliases\na@d.example,b\n", "column 2 `Aliases` may have further aliases"),
        ("Mail,Aliases\na@d.example,b@e.example\n", "column 2 `Aliases` may have further aliases"),
        ("Mail,OtherMails\na@d.example,System.String[]\n", "column 2 `OtherMails` may have further aliases"),
        ("Mail,Aliases\na@d.example,System.Object[]\n", "error: line 2: PowerShell wrote the type name"),
        ("Mail,X\na@d.example,Microsoft.Exchange.Data.ProxyAddressCollection\n", "the type name"),
        (
            "Mail        EmailAdd...\n----        -----------\na@d.example {smtp:bb...\n",
            "line 3: this PowerShell table is truncated",
        ),
        (
            "Name Mail\n---- ----\nA    a@d.example\nB    bbbbbbbbbb…\n",
            "line 4: this PowerShell table is truncated",
        ),
        ("Name Mail\n---- ----\nA    aaaa@d.e...\n", "line 3: this PowerShell table is truncated"),
        (
            "WARNING: 2 columns do not fit into the display and were removed.\nMail\n----\na@d.example\n",
            "truncated",
        ),
        ("Name : A\nEmailAddresses : {SMTP:a@d.example, smtp:b@d.example...}\n", "table is truncated"),
        ("dn: cn=a\nmail: a@d.example\n\nresult: 4 Size limit exceeded\n", "error: line 4: the search ended"),
        (
            "dn: cn=a\nchangetype: modify\ndelete: mail\nmail: a@d.example\n",
            "error: line 2: `modify` changes",
        ),
        ("dn: cn=a\nmail:: YUBkL\n", "error: line 2: mail is damaged"),
        ("dn: cn=a\nmail: a@e.example\n", "error: line 2: a@e.example is not of d.example"),
    ] {
        assert!(names(file).contains(part), "{file:?}: {}", names(file));
    }
    for file in [
        "Name,Alias,Mail,Groups\nA Do...,A,a@d.example,System.Object[]\n",
        "Alias,EmailAddresses\nadoe,SMTP:a@d.example\n",
        "Mail,Site\na@d.example,https://d.example/ x@d.example.org\n",
    ] {
        assert_eq!(names(file), "a", "{file}");
    }
    let options = ImportOptions { columns: vec!["Mail".into()], ..ImportOptions::default() };
    assert!(
        with(&options, "Mail,Aliases\na@d.example,System.Object[]\n").starts_with("a column 2 `Aliases` may")
    );
    let list = read(
        "Mail,Remark\na@bücher.example,see b@Bücher.example".as_bytes(),
        "xn--bcher-kva.example",
        &ImportOptions::default(),
    );
    assert_eq!(list.unwrap().notes.len(), 1);
}

#[test]
fn a_workbook_is_read_within_its_bounds() {
    let row = |cells: &str| format!("<row>{cells}</row>");
    let shared = row("<c t='s'><v>0</v></c>");
    let strings = "<si><r><t>a&#64;d</t></r><r><t>.example</t></r><rPh><t>x</t></rPh></si><si/>";
    let inline =
        "<x:row r='7'><x:c t='inlineStr'><x:is><x:t><![CDATA[b@d.example]]></x:t></x:is></x:c></x:row>";
    let computed = row("<c r='A8' t='str'><f>B8&amp;C8</f><v>c@d.example</v></c><c r='XFD8'/>");
    assert_eq!(names(workbook::pack(strings, &format!("{shared}{inline}{computed}"))), "a b c");

    let options = ImportOptions { interface: Interface::Api, ..ImportOptions::default() };
    let long = format!("<si><t>{}</t></si>", "x".repeat(100_000));
    for (strings, rows, part) in [
        (strings, shared.clone() + &row("<c><f>B1</f><v/></c>"), "line 2: a formula has no stored result"),
        (strings, shared.clone() + &inline.replace("b@", "b b@"), "error: line 7"),
        (strings, row("<c t='s'><v>2</v></c>"), "no readable .xlsx file"),
        (strings, row("<c r='ZZZZ1'><v>1</v></c>"), "no readable .xlsx file"),
        (strings, row("<c><v>&big;</v></c>"), "no readable .xlsx file"),
        (strings, "<a>".repeat(100) + &"</a>".repeat(100), "no readable .xlsx file"),
        (strings, row("<c r='XFD1'><v>1</v></c>").repeat(400), "too many cells"),
        (&long, shared.repeat(400), "too much text"),
    ] {
        let said = with(&options, workbook::pack(strings, &rows));
        assert!(said.contains(part), "{part}: {said}");
    }
    let spaces = workbook::pack(strings, &" ".repeat(200_000));
    let budget = workbook::Budget { xml_bytes: 100_000, text_bytes: 99, rows: 1, cells: 99 };
    let refusal = |file: &[u8]| workbook::sheets(file, budget).err().unwrap().to_string();
    assert!(spaces.len() < 5000 && refusal(&spaces).contains("too much content when it is unpacked"));
    assert!(refusal(&workbook::pack(strings, &shared.repeat(2))).contains("too many rows"));
    assert!(names(b"\xd0\xcf\x11\xe0").contains("old .xls format, or has a password"));
}

#[test]
fn addresses_are_joined_only_where_the_file_says_whose_they_are() {
    for (file, expected) in [
        ("Email,Aliases\nann@d.example,a@d.example;lee@d.example\nbob@d.example,\n", "ann a lee"),
        ("Name;EmailAddresses\nAnn;smtp:a@d.example SMTP:ann@d.example\nBob;SMTP:bob@d.example\n", "ann a"),
        ("Email,Aliases\nann@d.example,all@d.example\nbob@d.example,all@d.example\n", ""),
        ("Email,Aliases\nann@d.example,bob@d.example\nbob@d.example,\n", ""),
        (
            "Email,RecipientType\nann@d.example,UserMailbox\nward@d.example,MailUniversalSecurityGroup\n",
            "ward*",
        ),
        ("ann@d.example, bob@d.example, cy@d.example", ""),
        ("Email\nann@d.example bob@d.example\ncy@d.example dee@d.example\n", ""),
        ("dn: cn=a\nmail: ann@d.example\nmailAlias: lee\ndn: cn=b\nmail: bob@d.example\n", "ann lee"),
        ("dn: cn=w\nobjectClass: groupOfNames\nmail: ward@d.example\nmail: w@d.example\n", "ward* w"),
        ("mail: ann@d.example\nmail: bob@d.example\n", ""),
        (
            "# name ann@d.example\nzimbraMailAlias: a@d.example\n\n# distributionList w@d.example memberCount=1\n",
            "ann a, w*",
        ),
    ] {
        let all = read(file.as_bytes(), "d.example", &ImportOptions::default()).unwrap().addressees;
        let words = all.into_iter().map(|it| {
            let main = it.name + if it.is_group { "*" } else { "" };
            Vec::from_iter([main].into_iter().chain(it.aliases)).join(" ")
        });
        assert_eq!(Vec::from_iter(words).join(", "), expected, "{file}");
    }
}

#[test]
fn no_line_is_stored_against_its_verdict() {
    let read = |file: &str| super::mailbox_list::read(file.as_bytes(), "d.example", &Default::default());
    for file in [
        "ann@d.example OK\nformer@d.example REJECT No longer works here, sorry\n@d.example REJECT\n",
        "ann@d.example\tOK\r\nformer@d.example\t550 5.1.1 Has left\r\n",
        "former@d.example discard\nann@d.example permit\nold@d.example DEFER_IF_PERMIT later",
        "ann@d.example smtp:[mail]\nformer@d.example error:5.1.1 gone\n",
        "former@d.example,REJECT\nann@d.example,OK\n",
        "Name,Email,Action\nAnn Block,ann@d.example,Allow\nBo White,former@d.example,Block\n",
    ] {
        let list = read(file).unwrap();
        assert_eq!(Vec::from_iter(list.names), ["ann"], "{file}");
        assert!(list.notes[0].contains("left out") && list.notes[0].contains("former@"), "{:?}", list.notes);
    }
    let file =
        "ann@d.example,Block,550 Main Street\nbo@d.example,550 Main Street\nci@d.example, reject@d.example\n";
    assert!(["ann", "bo", "ci"].iter().all(|it| read(file).unwrap().names.contains(*it)));
    let error = read("former@d.example REJECT\n@d.example OK\n").unwrap_err().to_string();
    assert!(error.contains("refuses former@d.example"), "{error}");
}

#[test]
fn an_export_keeps_aliases_with_their_person() {
    for further in [&["a.lee"][..], &["+x", "a.lee", "a b", "o'lee", "ü"], &["a;b", "z"]] {
        let aliases = [("ann".to_owned(), Vec::from_iter(further.iter().map(ToString::to_string)))].into();
        let file = export::csv(["", "ann", "bo"].into_iter(), &aliases, "d.example");
        let list = super::mailbox_list::read(file.as_bytes(), "d.example", &Default::default()).unwrap();
        let [ann] = &list.addressees[..] else { panic!("{file}") };
        assert!(ann.name == "ann" && further.iter().all(|it| ann.aliases.contains(*it)), "{file}");
        assert_eq!((list.names.len(), list.notes), (3 + further.len(), vec![]), "{file}");
    }
}
