//! Tests of the last administrator and of login links.

use chrono::DateTime;
use holdfast_cluster::{LogIndex, LogPosition, StateMachine, Term};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::record_change::{ListWrite, RecordsCommand};
use holdfast_core::queue::tables::mailboxes::ListChange;
use holdfast_core::queue::{Command, MessageId, Queue, feature_level};
use holdfast_core::smtp::address::Mailbox;

use crate::customer::Customer;
use crate::invitation::Invitee;
use crate::person::{Person, PersonRef};
use crate::*;

/// A queue with a clock that the test moves.
struct Bench {
    queue: Queue,
    steps: u64,
    now_s: u64,
}

impl Bench {
    fn new() -> Bench {
        let mut bench = Bench { queue: Queue::default(), steps: 0, now_s: 1_800_000_000 };
        bench.apply(&Command::Level { level: feature_level::RECORDS });
        bench
    }

    fn apply(&mut self, command: &Command) -> Option<CommandResult> {
        self.steps += 1;
        let at = LogPosition { term: Term(1), index: LogIndex(self.steps) };
        CommandResult::decode(&self.queue.apply(at, &command.encode(), 0).unwrap().outcome)
    }

    fn view(&self) -> View<'_> {
        View::new(&self.queue, DateTime::from_timestamp(self.now_s as i64, self.steps as u32 * 1000).unwrap())
    }

    fn prepare<T>(&mut self, step: impl FnOnce(&mut Transaction<'_>) -> T) -> (T, Effects) {
        self.steps += 1;
        let seed = secret::keyed_hash(b"", "test", &self.steps.to_be_bytes());
        let mut tx = Transaction::new(self.view(), seed).unwrap();
        (step(&mut tx), tx.finish())
    }

    fn commit(&mut self, Effects { seen, writes, route, mailboxes, .. }: Effects) -> bool {
        let change =
            RecordsCommand { id: MessageId(self.steps.into()), seen, writes, route, mailboxes, notice: None };
        matches!(self.apply(&Command::Records { change: change.into() }), Some(CommandResult::Recorded(_)))
    }

    fn change<T>(&mut self, step: impl FnOnce(&mut Transaction<'_>) -> T) -> T {
        let (result, effects) = self.prepare(step);
        assert!(self.commit(effects));
        result
    }

    fn customer(&mut self, restricted: bool) -> Customer {
        self.change(|tx| {
            let created_at = tx.now();
            let support_access_until = Some(tx.now().plus(60));
            let customer = Customer {
                reseller: None,
                id: tx.new_id(),
                name: "Clinic".into(),
                restricted,
                support_access_until,
                content_access_until: None,
                confirming_domain: None,
                created_at,
            };
            customer.save(tx).unwrap();
            customer
        })
    }
}

#[derive(Clone, Copy, Debug)]
enum Act {
    Remove,
    Demote,
    Promote,
    Reset,
    Accept,
}

/// A realm with two active administrators, an invited one, and an active person of a lower role.
struct Team {
    bench: Bench,
    roles: [Role; 2],
    people: [PersonRef; 4],
}

impl Team {
    fn new(roles @ [high, low]: [Role; 2]) -> Team {
        let mut bench = Bench::new();
        let realm = if high.is_staff() { Realm::Staff } else { Realm::Customer(bench.customer(false).id) };
        let people = bench.change(|tx| {
            [("first", high), ("second", high), ("invited", high), ("lower", low)].map(|(name, role)| {
                let address = format!("{name}@example.org");
                let invitee =
                    Invitee { realm: realm.clone(), address, role, domains: [].into(), us_person: false };
                let mut person = invitation::invite(tx, "address", invitee).unwrap().person;
                person.password_hash = (name != "invited").then(String::new);
                person.save(tx).unwrap();
                person.reference()
            })
        });
        Team { bench, roles, people }
    }

    fn prepare(&mut self, (act, target): (Act, usize)) -> Option<Effects> {
        let [high, low] = self.roles;
        let key = self.people[target].key();
        let (result, effects) = self.bench.prepare(|tx| {
            let mut person = tx.get(&key)?.ok_or(ServiceError::NotFound)?;
            match act {
                Act::Remove => people::remove(tx, person),
                Act::Demote => people::assign(tx, &mut person, low, [].into()),
                Act::Promote => people::assign(tx, &mut person, high, [].into()),
                Act::Reset => people::reset(tx, person, false).map(drop),
                Act::Accept => Person { password_hash: Some(String::new()), ..person }.save(tx),
            }
        });
        result.ok().map(|()| effects)
    }

    fn active_administrators(&self) -> usize {
        let people = self.bench.view().all(&Person::prefix(&self.people[0].realm)).unwrap();
        people.iter().filter(|person| person.is_active() && person.role == self.roles[0]).count()
    }
}

/// The second change is decided before the first commits or after it. A lost race is decided again.
#[test]
fn the_last_administrator_stays_under_all_orders_of_two_changes() {
    let losses = [Act::Remove, Act::Demote, Act::Reset].map(|act| [0, 1, 2].map(|target| (act, target)));
    let changes = [losses.as_flattened(), &[(Act::Accept, 2), (Act::Promote, 3)]].concat();
    for roles in [[Role::CustomerAdmin, Role::DomainAdmin], [Role::Superuser, Role::Support]] {
        for (first, second) in
            changes.iter().flat_map(|first| changes.iter().map(move |second| (*first, *second)))
        {
            for overlaps in [false, true] {
                let mut team = Team::new(roles);
                let case = format!("{roles:?}: {first:?}, {second:?}, {overlaps}");
                let early = overlaps.then(|| team.prepare(second).unwrap());
                let effects = team.prepare(first).unwrap();
                assert!(team.bench.commit(effects), "{case}");
                let is_done = early.is_some_and(|effects| team.bench.commit(effects))
                    || team.prepare(second).is_some_and(|effects| team.bench.commit(effects));
                assert!(team.active_administrators() > 0, "{case}");
                let hits_both = matches!((first.1, second.1), (0, 1) | (1, 0));
                let is_gone = matches!(first.0, Act::Remove) && first.1 == second.1;
                assert_eq!(is_done, !hits_both && !is_gone, "{case}");
            }
        }
    }
}

/// Returns a queue in which the mailboxes `0@example.org` to `299@example.org` may log in.
fn with_mailboxes() -> Bench {
    let mut bench = Bench::new();
    let customer = bench.customer(false).id;
    bench.change(|tx| {
        let mut claim = domain::claim(tx, &customer, "name", "example.org").unwrap();
        claim.proven_at = Some(tx.now());
        claim.mailbox_login = true;
        claim.save(tx).unwrap();
        tx.put(&domain::Owner::key(&claim.name), &domain::Owner { customer }).unwrap();
        let change = ListChange::Add((0..300).map(|number| number.to_string()).collect());
        tx.change_list(ListWrite { domain: claim.name, change, only_if: LogIndex(0) });
    });
    bench
}

/// Asks for a link, and returns the token in the mail.
fn mailed_token(bench: &mut Bench, number: u32) -> Option<String> {
    let mailbox = Mailbox::parse(&format!("{number}@example.org")).unwrap();
    let effects = bench.prepare(|tx| login_link::send(tx, &mailbox, &Default::default())).1;
    let token = effects.mail.as_ref()?.text.lines().find_map(|line| line.strip_prefix("/link/"))?.to_owned();
    bench.commit(effects).then_some(token)
}

#[test]
fn a_login_link_works_once_and_for_fifteen_minutes() {
    let mut bench = with_mailboxes();
    let [used, late] = [0, 0].map(|number| mailed_token(&mut bench, number).unwrap());
    bench.now_s += 15 * 60 - 1;
    let clicks = [(); 2].map(|()| bench.prepare(|tx| login_link::redeem(tx, &used).unwrap()).1);
    assert_eq!(clicks.map(|effects| bench.commit(effects)), [true, false]);
    bench.now_s += 1;
    assert_eq!(login_link::find(&bench.view(), &late), Err(ServiceError::NotFound));
}

#[test]
fn login_links_are_bounded_for_a_mailbox_and_for_a_customer() {
    let mut bench = with_mailboxes();
    assert_eq!((0..10).filter_map(|_| mailed_token(&mut bench, 0)).count(), 3);
    assert_eq!((1..300).filter_map(|number| mailed_token(&mut bench, number)).count(), 250 - 3);
    bench.now_s += 15 * 60;
    assert!(mailed_token(&mut bench, 0).is_some());
}
