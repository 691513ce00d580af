//! Tests of the model on a real queue: upgrades, races, bounds, and the ends of rights.

use chrono::DateTime;
use holdfast_cluster::{LogIndex, LogPosition, StateMachine, Term};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::record_change::RecordsCommand;
use holdfast_core::queue::{Command, MessageId, Queue, feature_level};
use serde_json::{Value, json};

use super::activity::{self, ActivityKind, Excerpt};
use super::customer::Customer;
use super::customer_search::CustomerSearch;
use super::domain::Domain;
use super::invitation::{self, Invited, Invitee};
use super::kind::Kind;
use super::session::{self, Session, Subject};
use super::*;

/// A queue with a clock that the test moves.
pub(super) struct Bench {
    queue: Queue,
    steps: u64,
    pub(super) now_s: u64,
}

impl Bench {
    pub(super) fn new() -> Bench {
        let mut bench = Bench { queue: Queue::default(), steps: 0, now_s: 1_800_000_000 };
        bench.apply(&Command::Level { level: feature_level::RECORDS });
        bench
    }

    pub(super) fn apply(&mut self, command: &Command) -> Option<CommandResult> {
        self.steps += 1;
        let at = LogPosition { term: Term(1), index: LogIndex(self.steps) };
        CommandResult::decode(&self.queue.apply(at, &command.encode(), 0).unwrap().outcome)
    }

    pub(super) fn view(&self) -> View<'_> {
        View::new(&self.queue, DateTime::from_timestamp(self.now_s as i64, self.steps as u32 * 1000).unwrap())
    }

    pub(super) fn prepare<T>(&mut self, step: impl FnOnce(&mut Transaction<'_>) -> T) -> (T, Effects) {
        self.steps += 1;
        let seed = secret::keyed_hash(b"", "test", &self.steps.to_be_bytes());
        let mut tx = Transaction::new(self.view(), seed).unwrap();
        (step(&mut tx), tx.finish())
    }

    pub(super) fn commit(&mut self, Effects { seen, writes, route, mailboxes, .. }: Effects) -> bool {
        let change =
            RecordsCommand { id: MessageId(self.steps.into()), seen, writes, route, mailboxes, notice: None };
        matches!(self.apply(&Command::Records { change: change.into() }), Some(CommandResult::Recorded(_)))
    }

    pub(super) fn change<T>(&mut self, step: impl FnOnce(&mut Transaction<'_>) -> T) -> T {
        let (result, effects) = self.prepare(step);
        assert!(self.commit(effects));
        result
    }

    pub(super) fn customer(&mut self, restricted: bool) -> Customer {
        self.change(|tx| {
            let created_at = tx.now();
            let support_access_until = Some(tx.now().plus(60));
            let customer = Customer {
                id: tx.new_id(),
                name: "Clinic".into(),
                restricted,
                support_access_until,
                content_access_until: None,
                confirming_domain: None,
                reseller: None,
                created_at,
            };
            customer.save(tx).unwrap();
            customer
        })
    }

    /// Invites a member of support and logs them in.
    pub(super) fn support(&mut self, us_person: bool) -> (Invited, Credential) {
        self.change(|tx| {
            let address = "support@example.org".into();
            let invitee =
                Invitee { realm: Realm::Staff, address, role: Role::Support, domains: [].into(), us_person };
            let invited = invitation::invite(tx, "address", invitee).unwrap();
            let subject = Subject::Person(invited.person.reference());
            let cookie = session::begin(tx, &subject, [192, 0, 2, 1].into()).unwrap();
            (invited, Credential::Session(Session::key_of_cookie(&cookie)))
        })
    }
}

#[test]
fn removing_a_person_ends_just_the_kinds_that_the_table_says() {
    let mut bench = Bench::new();
    let person = bench.support(false).0.person;
    let key = api_key::ApiKey {
        realm: Realm::Staff,
        id: [1; _].into(),
        name: "script".into(),
        secret_hash: String::new(),
        maker: person.reference(),
        maker_epoch: 0,
        is_customers: false,
        permissions: Permissions::new(),
        domains: [].into(),
        networks: Vec::new(),
        expires_at: bench.view().now().plus(60),
        created_at: bench.view().now(),
    };
    bench.change(|tx| {
        key.save(tx).unwrap();
        tx.put(&key.use_key(), &api_key::KeyUse { at: tx.now(), client: [192, 0, 2, 1].into() }).unwrap();
    });
    let (_, Effects { writes, .. }) = bench.prepare(|tx| people::remove(tx, person).unwrap());
    let deleted = Vec::from_iter(writes.iter().filter(|it| it.value.is_none()).map(|it| Kind::of(&it.key)));
    for kind in Kind::ALL {
        let ends = life_events::LifeEvent::PersonRemoved.fate(*kind).deletes();
        assert_eq!(deleted.contains(&Some(*kind)), ends, "{kind:?}");
    }
}

#[test]
fn fields_of_a_newer_version_are_kept_or_stop_this_one() {
    let mut bench = Bench::new();
    let customer = Customer { restricted: true, ..bench.customer(false) };
    let key = |part| Key::<Value>::new(Kind::Customer, &format!("{part}/{}", customer.id));
    let extend = |tx: &mut Transaction<'_>, part, field: &str| {
        let mut value = tx.get(&key(part)).unwrap().unwrap();
        value[field] = json!(99);
        tx.put(&key(part), &value).unwrap();
    };
    bench.change(|tx| extend(tx, "open", "retention_days"));
    bench.change(|tx| customer.save(tx)).unwrap();
    assert_eq!(bench.view().get(&key("restricted")).unwrap().unwrap()["retention_days"], 99);

    bench.change(|tx| extend(tx, "restricted", "needs"));
    std::assert_matches!(Customer::load(&bench.view(), &customer.id), Err(ServiceError::Unreadable));
    assert!(bench.change(|tx| customer.save(tx)).is_err());
}

#[test]
fn a_quota_holds_when_two_changes_race() {
    let mut bench = Bench::new();
    let id = bench.customer(false).id;
    let claim = |tx: &mut Transaction<'_>, n| domain::claim(tx, &id, "name", &format!("d{n}.example"));
    bench.change(|tx| (2..=domain::DOMAINS_MAX).for_each(|n| drop(claim(tx, n))));
    let racers = [0, 1].map(|n| bench.prepare(|tx| claim(tx, n).unwrap()).1);
    assert_eq!(racers.map(|effects| bench.commit(effects)), [true, false]);
    std::assert_matches!(bench.change(|tx| claim(tx, 1)), Err(ServiceError::Refused(_)));
    assert_eq!(bench.view().names(&Domain::prefix(&id)).len(), domain::DOMAINS_MAX);
}

#[test]
fn a_change_does_not_commit_after_its_author_was_removed() {
    let mut bench = Bench::new();
    let id = bench.customer(false).id;
    let (invited, credential) = bench.support(false);
    let (_, effects) = bench.prepare(|tx| {
        Principal::resolve(tx, &credential).unwrap();
        domain::claim(tx, &id, "name", "late.example").unwrap()
    });
    bench.change(|tx| invited.person.delete(tx));
    assert!(!bench.commit(effects));
}

#[test]
fn consent_session_and_invitation_end_on_time() {
    let mut bench = Bench::new();
    let customer = bench.customer(false);
    let (invited, credential) = bench.support(true);
    let start_s = bench.now_s;
    let support = Principal::resolve(&bench.view(), &credential).unwrap();
    let ends_s = [60, session::SESSION_S, invitation::INVITATION_S];
    for age_s in ends_s.into_iter().flat_map(|end_s| [end_s - 1, end_s]) {
        bench.now_s = start_s + age_s;
        let view = bench.view();
        let valid = [
            support.may(&view, &customer, Permission::ActivityView),
            Principal::resolve(&view, &credential).is_ok(),
            invitation::find(&view, &invited.token).is_ok(),
        ];
        assert_eq!(valid, ends_s.map(|end_s| age_s < end_s));
    }
}

#[test]
fn a_flood_of_refusals_is_bounded_and_displaces_nothing_else() {
    use ActivityKind::{Change, Look, Refusal};
    let mut bench = Bench::new();
    let actor = bench.support(false).0.person.actor();
    let mut record = |pause_s, kind, number: u32| {
        bench.now_s += pause_s;
        bench.change(|tx| {
            activity::record(tx, kind, &actor, None, Event::new(&Realm::Staff, number.to_string()))
        });
    };
    for (pause_s, kind) in [(0, Change), (0, Change), (0, Look), (3599, Look), (2, Look)] {
        record(pause_s, kind, 0);
    }
    (0..150).for_each(|number| record(0, Refusal, number));
    let excerpt =
        Excerpt::read(&bench.view(), &Realm::Staff, false, (None, None), &PageRequest::default()).unwrap();
    let of = |kind| excerpt.page(500, &|entry| entry.kind == kind).unwrap().items;
    assert_eq!([Change, Look, Refusal].map(|kind| of(kind).len()), [2, 2, 100]);
    assert_eq!(of(Refusal)[0].text, "149");
}

#[test]
fn mailbox_edits_displace_only_each_other_and_the_reach_says_so() {
    use activity::Topic::{Access, Mailboxes};
    let mut bench = Bench::new();
    let actor = bench.support(false).0.person.actor();
    let start_s = bench.now_s;
    for topic in [Access].into_iter().chain([Mailboxes; 2010]) {
        let event = Event::new(&Realm::Staff, "Did it").under(topic);
        bench.change(|tx| activity::record(tx, ActivityKind::Change, &actor, None, event));
        bench.now_s += 1;
    }
    let view = bench.view();
    let request = PageRequest::default();
    let reach = activity::reach(&view, &Realm::Staff, false).unwrap();
    for (topic, count, since) in [(Access, 1, None), (Mailboxes, 2000, Some(Timestamp(start_s + 11)))] {
        let excerpt = Excerpt::read(&view, &Realm::Staff, false, (None, Some(topic)), &request).unwrap();
        assert_eq!(excerpt.page(5000, &|_| true).unwrap().items.len(), count);
        assert_eq!((reach[topic as usize].topic, reach[topic as usize].complete_since), (topic, since));
    }
    let search = PageRequest { q: Some("it".into()), ..request };
    let excerpt = Excerpt::read(&view, &Realm::Staff, false, (None, None), &search).unwrap();
    assert_eq!(excerpt.page(1, &|entry| entry.at == Timestamp(start_s)).unwrap().items.len(), 1);
}

#[test]
fn a_long_search_continues_on_the_next_page() {
    let mut bench = Bench::new();
    let prefix = Prefix::<usize>::new(Kind::Drill, "");
    let last = paging::SCAN_MAX;
    bench.change(|tx| (0..=last).try_for_each(|n| tx.put(&prefix.key(&format!("{n:05}")), &n))).unwrap();
    let page =
        |after| bench.view().page(&prefix, &PageRequest { after, ..Default::default() }, &|n| *n >= last - 1);
    let first = page(None).unwrap();
    let second = page(first.next).unwrap();
    assert_eq!((first.items, second.items, second.next), (vec![last - 1], vec![last], None));
}

#[test]
fn restricted_customers_cost_unmarked_staff_no_work() {
    let work = |us_person, restricted_count| {
        let mut bench = Bench::new();
        let credential = bench.support(us_person).1;
        bench.customer(false);
        let hidden = (0..restricted_count).fold(CustomerId::from([0; 10]), |_, _| bench.customer(true).id);
        let mut search = CustomerSearch::default();
        let view = bench.view();
        while !search.update(&bench.view()) {}
        let support = Principal::resolve(&view, &credential).unwrap();
        let find = |q: &str| search.find(&PageRequest { q: Some(q.into()), ..Default::default() }, us_person);
        let found = ["clin", "nothing", hidden.as_str()].map(|q| find(q).unwrap().items);
        let found = (found, support.customers(&view, None, &PageRequest::default()).unwrap().items);
        (found, support.visible_customer(&view, hidden.as_str()), view.touched())
    };
    assert_eq!(work(false, 50), work(false, 0));
    assert!(work(true, 50).2 > work(true, 0).2);
}

#[test]
fn the_search_follows_each_change_of_a_customer_even_after_it_has_missed_many() {
    let mut bench = Bench::new();
    let mut search = CustomerSearch::default();
    let all = Vec::from_iter((0..3).map(|_| bench.customer(false)));
    let mut find = |bench: &Bench, q: &str, us_person| {
        while !search.update(&bench.view()) {}
        let mut request = PageRequest { q: Some(q.into()), limit: Some(2), after: None };
        let mut found = 0;
        loop {
            let page = search.find(&request, us_person).unwrap();
            found += page.items.len();
            request.after = page.next;
            if request.after.is_none() {
                return found;
            }
        }
    };
    assert_eq!(find(&bench, "CLIN", false), 3);
    let renamed = Customer { name: "Bay".into(), ..all[0].clone() };
    bench
        .change(|tx| renamed.save(tx).and(Customer { restricted: true, ..all[1].clone() }.save(tx)))
        .unwrap();
    bench.change(|tx| domain::claim(tx, &renamed.id, "domain", "bücher.example")).unwrap();
    assert_eq!([find(&bench, "clin", false), find(&bench, "clin", true)], [1, 2]);
    for (q, count) in
        [("bay", 1), ("büch", 1), ("xn--bch", 1), ("ann@bücher.example", 1), ("ann@cher.example", 0)]
    {
        assert_eq!(find(&bench, q, false), count, "{q}");
    }
    bench.change(|tx| renamed.delete(tx));
    for round in 0..20 {
        bench.change(|tx| (0..1000).for_each(|n| tx.write(&format!("drill/{round}-{n}"), None, None)));
    }
    assert_eq!([find(&bench, "bay", true), find(&bench, "clin", true)], [0, 2]);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "an included page would be rebuilt with each edit")]
fn the_manual_has_the_matrix() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/help/roles.md");
    let manual = std::fs::read_to_string(page).unwrap();
    // The customers' help has only their own roles.
    let roles = [Role::MailboxUser, Role::QuarantineManager, Role::DomainAdmin, Role::CustomerAdmin];
    for permission in Permission::ALL {
        if !roles.iter().any(|role| role.permissions().contains(permission)) {
            continue;
        }
        let cells = roles.map(|role| match role.permissions().contains(permission) {
            true if role.needs_consent(*permission) => "consent",
            true => "yes",
            false => "-",
        });
        let row = format!("| `{}` | {} | {} |", permission.word(), permission.label(), cells.join(" | "));
        assert!(manual.contains(&row), "roles.md lacks {row}");
    }
}
