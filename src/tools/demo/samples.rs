//! Pure. Made-up mail for the demonstration's filter. None of it can do harm.

use holdfast_filter::clamd;

/// Sender, recipient and content.
pub(super) type Sample = (String, String, String);

const PLAIN: &str = "Content-Type: text/plain; charset=utf-8\n\n";

fn with_file(text: &str, name: &str, content: &[u8]) -> String {
    format!(
        "Content-Type: multipart/mixed; boundary=part\n\n--part\n{PLAIN}{text}\n--part\n\
         Content-Type: application/octet-stream\nContent-Disposition: attachment; filename=\"{name}\"\n\
         Content-Transfer-Encoding: base64\n\n{}--part--",
        data_encoding::BASE64_MIME.encode(content).replace('\r', "")
    )
}

fn sample([name, from, to, subject, rest]: [&str; 5], date: &str) -> Sample {
    let text =
        format!("From: {name} <{from}>\nDate: {date}\nSubject: {subject}\nMIME-Version: 1.0\n{rest}\n");
    (from.into(), to.into(), text.replace("{to}", to).replace('\n', "\r\n"))
}

fn addressed(number: usize, rest: &str) -> String {
    format!("To: {{to}}\nMessage-ID: <demo.{number}@mail.example.net>\n{rest}")
}

/// Returns a message that passes the filter.
pub(super) fn wanted(to: &str, number: usize, date: &str) -> Sample {
    sample(
        [
            "Orders",
            "orders@example.net",
            to,
            "Your order has left",
            &addressed(100 + number, &format!("{PLAIN}It arrives tomorrow.")),
        ],
        date,
    )
}

/// Returns a message that the customer sends.
pub(super) fn outgoing(date: &str) -> Sample {
    let rest = addressed(99, &format!("{PLAIN}Please send us the usual gloves."));
    sample(["Example Clinic", "office@clinic.example", "orders@example.net", "Our next order", &rest], date)
}

/// Returns messages that the filter quarantines. The last is one that its recipient wants.
pub(super) fn suspicious(date: &str) -> [Sample; 6] {
    let billing = "billing@clinic.example";
    let office = "office@clinic.example";
    let phishing = "X-Priority: 1\nContent-Type: text/html; charset=utf-8\n\n<html><body><p>Your mailbox closes tonight.</p>\
                    <p><a href=\"http://login.example.net/keep\">Keep my password</a></p></body></html>";
    [
        ["Parcel Service", "notice@example.net", "reception@clinic.example", "We could not deliver your parcel",
            &addressed(1, &with_file("Print the label and bring it to our depot.", "label.txt", &clamd::sample()))],
        ["Accounts", "billing@example.net", billing, "Overdue invoice 20417",
            &addressed(2, &with_file("Open the invoice today to avoid a fee.", "invoice.pdf.exe", b"This is no program."))],
        ["Managing Director", "director@clinic.example", billing, "Urgent transfer, are you at your desk?",
            &format!("To: {{to}}\nReply-To: director.private@example.net\n{PLAIN}I am in a meeting. Pay a new supplier today.")],
        ["Prize Office", "winner@example.net", office, "YOU HAVE WON $950,000 IN OUR ANNUAL DRAW!",
            &format!("To: undisclosed-recipients:;\n{PLAIN}Send us your bank details to claim the prize.")],
        ["\"helpdesk@clinic.example\"", "alert@example.net", office, "YOUR MAILBOX PASSWORD EXPIRES TODAY!", &addressed(3, phishing)],
        ["Example Laboratory", "results@example.org", office, "Results of Monday's samples",
            &addressed(4, &format!("{PLAIN}The results are ready.\n\nThis line has the filter keep the mail: HOLDFAST-QUARANTINE-TEST"))],
    ]
    .map(|parts| sample(parts, date))
}
