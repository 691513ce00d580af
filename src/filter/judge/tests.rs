//! The judgement, from `testdata/judgements.txt` and over all combinations of findings.

use super::*;

const FACTS: [&str; 16] = [
    "virus",
    "limits",
    "encrypted",
    "away",
    "breaks",
    "exe",
    "p=reject",
    "p=quarantine",
    "follow",
    "dmarc-quarantine",
    "refuse-viruses",
    "off",
    "full",
    "password",
    "learned",
    "banned",
];

fn judge(points: f64, facts: &[&str], recipients: &[&str]) -> Vec<(Class, Action)> {
    assert!(facts.iter().all(|fact| FACTS.contains(fact)), "{facts:?}");
    let has = |fact| facts.contains(&fact);
    fn first<T, const N: usize>(facts: &[&str], choices: [(&str, T); N]) -> Option<T> {
        choices.into_iter().find(|(fact, _)| facts.contains(fact)).map(|(_, value)| value)
    }
    let rules = vec![Rule {
        name: if has("exe") { "MIME_BAD_EXTENSION" } else { "SOME_RULE" }.into(),
        points,
        weight: points,
    }];
    let spam = first(facts, [("away", Answer::Away), ("breaks", Answer::Unscannable)]);
    let found = [
        ("virus", Finding::Virus("V".into())),
        ("limits", Finding::BeyondLimits),
        ("password", Finding::Encrypted),
    ];
    let scans = Scans {
        spam: spam.unwrap_or(Answer::Result(Scored { points, rules })),
        virus: Answer::Result(first(facts, found).unwrap_or(Finding::Clean)),
        is_encrypted: has("encrypted"),
        has_unopened_part: has("rar"),
        learned: if has("learned") { 10.0 } else { 0.0 },
        has_banned_file: has("banned"),
    };
    let mut settings = DomainSettings {
        dmarc: first(facts, [("follow", DmarcAction::Follow), ("dmarc-quarantine", DmarcAction::Quarantine)])
            .unwrap_or_default(),
        viruses: first(facts, [("refuse-viruses", VirusAction::Refuse)]).unwrap_or_default(),
        ..DomainSettings::default()
    };
    settings.quarantine.0 = !has("off");
    let treatment = |name: &str| if name.contains("keeps") { Treatment::Quarantine } else { Treatment::Mark };
    let wishes = |name: &&str| Wishes {
        mailbox: name.to_string(),
        is_trap: false,
        is_blocked: name.contains("blocks"),
        is_allowed: name.contains("allows"),
        quarantine_at: if *name == "lax" { Score(120) } else { settings.quarantine_at.0 },
        refuse_at: if *name == "lax" { Score(300) } else { settings.refuse_at.0 },
        pose: [("posing", Cause::LookAlike), ("own", Cause::OwnDomain)]
            .iter()
            .find(|it| name.contains(it.0))
            .map(|it| it.1),
        impersonation: treatment(name),
        bulk: if name.contains("bulk") { treatment(name) } else { Treatment::Off },
    };
    let failed_policy = first(facts, [("p=reject", Policy::Reject), ("p=quarantine", Policy::Quarantine)]);
    Case { scans: &scans, settings: &settings, failed_policy, has_room: !has("full") }
        .judge(&Vec::from_iter(recipients.iter().map(wishes)))
}

#[test]
fn each_line_of_the_table_holds() {
    let lines = include_str!("../testdata/judgements.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let cells = Vec::from_iter(line.split('|').map(|cell| Vec::from_iter(cell.split_whitespace())));
        let judged = judge(cells[0][0].parse().unwrap(), &cells[0][1..], &cells[1]);
        let words = judged.iter().map(|(class, action)| format!("{}:{}", class.word(), action.word()));
        assert_eq!(Vec::from_iter(words), cells[2], "{line}");
    }
}

#[test]
fn no_combination_passes_a_virus_hides_a_gap_or_splits_the_reply() {
    for bits in 0..1 << FACTS.len() {
        let facts = Vec::from_iter((0..FACTS.len()).filter(|n| bits >> n & 1 == 1).map(|n| FACTS[n]));
        let any = |some: &[&str]| some.iter().any(|fact| facts.contains(fact));
        for (points, recipients) in
            [(0.0, ["ann", "allows"]), (9.0, ["lax", "blocks"]), (20.0, ["ann", "blocks"])]
        {
            let judged = judge(points, &facts, &recipients);
            assert_eq!(judged[0].1 == Action::Refuse, judged[1].1 == Action::Refuse, "{facts:?}");
            for (class, action) in judged {
                assert!(action != Action::Deliver || !any(&["virus", "banned"]), "{facts:?}");
                assert!(action != Action::Quarantine || !any(&["off", "full"]), "{facts:?}");
                let has_gap = any(&["away", "breaks", "limits", "encrypted", "password"]);
                assert!(!has_gap || !matches!(class, Class::Clean | Class::Allowed), "{facts:?}");
            }
        }
    }
}
