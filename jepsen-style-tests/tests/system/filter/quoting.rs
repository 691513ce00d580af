//! The text that the quarantine shows of a message.

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::filter::{STRANGER, letter_of};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;

use super::{ANN, assert_has};

#[test]
fn the_quarantine_neither_joins_nor_swallows_nor_garbles_words() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.turn_filter_on(&acme);
    let admin = panel.administrator(&acme).browser;
    let files = format!(
        "--p\r\nContent-Type: image/png; name=scan.png\r\n\r\n{}--p\r\n\r\nBoth are attached.\r\n\
         --p\r\nContent-Type: application/zip; name=behind.zip\r\n\r\nPK\r\n--p--",
        ("A".repeat(76) + "\r\n").repeat(20_000)
    );
    let subject = format!("Café =?utf-8?q?cr=C3?=\r\n =?UTF-8?Q?=A8me?= {SUSPICIOUS}");
    for (kind, body, shown) in [
        ("text/html", "<table><tr><td>Heparin<td>2<td><p>50 units</table>", &["Heparin | 2 | 50 units"][..]),
        ("text/html", "<div>Bed 1</div><div>4 visits</div>", &["Bed 1 4 visits"]),
        ("text/html", "<!--- a -- b ---><p>Fast<!-- never --> from noon", &["Fast from noon"]),
        ("text/html", "<head><style>p {}</style><body>Bring your card", &["Bring your card"]),
        ("text/html", "<p>If INR < 2 or > 3, call</p>", &["If INR < 2 or > 3, call"]),
        ("text/html", "<meta charset=\"iso-8859-2\">Dr. Ma\u{b3}ecki", &["Dr. Małecki"]),
        ("text/plain", "Señora Muñoz has 38 °C", &["Señora Muñoz has 38 °C", "Café crème"]),
        ("multipart/mixed; boundary=p", files.as_str(), &["Both are attached.", "scan.png", "behind.zip"]),
    ] {
        let message = letter_of(ANN, &subject, kind, body) + ".\r\n";
        let latin_1 = Vec::from_iter(message.chars().map(|c| u8::try_from(c).unwrap()));
        let mut client = panel.stranger(1).0;
        for command in [format!("MAIL FROM:<{STRANGER}>"), format!("RCPT TO:<{ANN}>"), "DATA".into()] {
            assert!(client.insist(&(command + "\r\n")).unwrap() < 400, "{}", client.text());
        }
        client.send(&latin_1).unwrap();
        assert_eq!(client.reply().unwrap(), 250, "{}", client.text());
        let id = client.text().rsplit(' ').next().unwrap();
        assert_has(&admin.open(&format!("{}/quarantine/{id}-0", acme.path)).text(), shown);
    }
}
