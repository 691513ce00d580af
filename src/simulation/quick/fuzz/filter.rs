//! The fuzz targets for the filter: strangers' messages, and the scanners' answers about them.

use holdfast_core::queue::quarantine::protection::BannedExtensions;
use holdfast_filter::attachments::find_banned;
use holdfast_filter::encrypted::Detector;
use holdfast_filter::impersonation::Known;
use holdfast_filter::model::features::Features;
use holdfast_filter::reading::{Heading, Reading};
use holdfast_filter::{clamd, rspamd};

/// Whatever a message has, people get short lines of visible text. Its pieces do not change the result.
pub(super) fn filtered_mail(input: &[u8]) -> u64 {
    let [whole, in_pieces] = [input.len().max(1), 3].map(|size| {
        let mut detector = Detector::default();
        input.chunks(size).for_each(|piece| detector.update(piece));
        detector.finish()
    });
    assert_eq!(whole, in_pieces);
    let heading = Heading::of(input);
    let reading = Reading::of(input);
    let is_hostile =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    for line in
        [&heading.name, &heading.subject].into_iter().chain(&reading.links).chain(&reading.attachments)
    {
        assert!(line.chars().count() <= 200 && !line.contains(is_hostile), "{line:?}");
    }
    assert!(!reading.text.replace('\n', "").contains(is_hostile));
    let attached = [b"Content-Type: application/octet-stream\r\n\r\n", input].concat();
    let banned =
        [input, &attached].map(|it| find_banned(it, &BannedExtensions::recommended()).banned).concat();
    assert!(banned.len() <= 40 && !banned.concat().contains(is_hostile), "{banned:?}");
    assert!(Features::of(input).slots().len() <= 4 * input.len());
    let known = Known { is_on: true, own: vec!["hillside.example".into()], ..Known::default() };
    known.check(input, &heading.names, false);
    let sizes = [
        banned.len(),
        heading.name.len() / 8,
        heading.subject.len() / 8,
        reading.text.len() / 16,
        reading.links.len(),
        reading.attachments.len(),
    ];
    sizes.iter().fold(u64::from(whole), |all, size| all * 4 + (*size).min(3) as u64)
}

/// Only clamd's exact word counts as clean, and no name can break a reply or a log line.
pub(super) fn scanner_answers(input: &[u8]) -> u64 {
    let finding = clamd::parse(&String::from_utf8_lossy(input));
    assert_eq!(finding == Ok(clamd::Finding::Clean), input == b"stream: OK");
    let mut names =
        Vec::from_iter(rspamd::parse(input).unwrap_or_default().rules.into_iter().map(|rule| rule.name));
    if let Ok(clamd::Finding::Virus(name)) = &finding {
        names.push(name.clone());
    }
    assert!(
        names
            .iter()
            .all(|name| name.len() <= 48 && name.bytes().all(|it| it.is_ascii_graphic() && it != b','))
    );
    2 * names.concat().len() as u64 + u64::from(finding.is_ok())
}
