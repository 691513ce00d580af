//! Customers of skewed sizes, who are set up through the API and get mail through SMTP.
//!
//! A customer's number decides all about it, and each hundred are alike.
//!
//! A customer has 7 to 1,500 people, 50 on average, each with four addresses. Every second person
//! has a quarantined message, and there are two blocked senders for five people. A tenth of the
//! customers have a directory, and a tenth of those never answer.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::json;

use crate::panel::filter::{STRANGER, letter};
use crate::panel::{Api, PEOPLE, Panel, Request, Response};
use crate::peers::odd_directory::OddDirectory;
use crate::peers::odd_scanner::SUSPICIOUS;
use crate::tools::lock;

/// The customers that are set up at once, each from a network of its own.
const WORKERS: u64 = 24;
/// Tries of a request or message that is deferred.
const TRIES: u32 = 10;
/// Of a hundred customers, so many have so many people. The mean is 50.
const SIZES: [(usize, u64); 5] = [(1, 1500), (4, 300), (15, 80), (30, 25), (50, 7)];
/// The further addresses of a person.
const ALIASES: u64 = 3;
/// The customer whose people the healthy directory server has.
pub(super) const SYNCED: u64 = 9;

/// A customer that was set up.
pub(super) struct Customer {
    pub(super) number: u64,
    /// `/customers/ID`.
    pub(super) path: String,
    /// The path of its directory, if it has one.
    pub(super) directory: Option<String>,
}

impl Customer {
    pub(super) fn domain(&self) -> String {
        format!("c{}.example", self.number)
    }

    pub(super) fn domain_path(&self) -> String {
        format!("{}/domains/{}", self.path, self.domain())
    }

    pub(super) fn people(&self) -> u64 {
        let mut sizes = SIZES.iter().flat_map(|(count, people)| std::iter::repeat_n(*people, *count));
        sizes.nth(self.number as usize % 100).unwrap_or_default()
    }

    /// True if the server of its directory never answers. That is so for a tenth of them.
    pub(super) fn has_silent_directory(&self) -> bool {
        self.number % 100 == 99
    }
}

/// The servers of the directories.
pub(super) struct Directories {
    healthy: OddDirectory,
    /// It takes connections, and nobody reads them.
    silent: TcpListener,
}

impl Directories {
    pub(super) fn start() -> Directories {
        let healthy = OddDirectory::start();
        healthy.set(Vec::from_iter((0..10).map(|n| format!("p{n}@staff.c{SYNCED}.example"))));
        Directories { healthy, silent: TcpListener::bind("127.0.0.1:0").expect("a free port") }
    }

    pub(super) fn ports(&self) -> [u16; 2] {
        [self.healthy.port, self.silent.local_addr().expect("it is bound").port()]
    }
}

fn succeeded(response: Response) -> Result<Response, String> {
    if response.status < 300 { Ok(response) } else { Err(response.to_string()) }
}

/// Gives a customer a domain that it has claimed, with its mail server.
fn assign(panel: &Panel, api: &Api, path: &str) -> Result<(), String> {
    let hosts = [format!("relay.example:{}", panel.server_port())];
    succeeded(api.post(&format!("{path}/assignment"), json!({})))?;
    succeeded(api.put(&format!("{path}/route"), json!({ "hosts": hosts, "tls": "opportunistic" }))).map(drop)
}

/// Adds its people, a blocked sender for every fifth, and four of their own for every twentieth.
///
/// Its digests go at `hour`, but for those of the first customer.
fn add_people(api: &Api, customer: &Customer, hour: u64) -> Result<(), String> {
    let domain = customer.domain();
    let path = customer.domain_path();
    let row = |n: u64| {
        let aliases = Vec::from_iter((0..ALIASES).map(|alias| format!("p{n}.{alias}@{domain}")));
        format!("p{n}@{domain},{}\n", aliases.join(";"))
    };
    let file = format!("Email,Aliases\n{}", String::from_iter((0..customer.people()).map(row)));
    let upload = Request::new("PUT", &format!("{path}/mailboxes?force=true")).header("If-Match", "*");
    succeeded(api.send(upload.body("text/csv", file.as_bytes())))?;
    let hours = Vec::from_iter((customer.number > 0).then_some(hour));
    succeeded(api.patch(&format!("{path}/filter"), json!({ "on": true, "digest_hours": hours })))?;
    for n in (0..customer.people()).step_by(5) {
        let block = json!({ "sender": format!("offers{n}.example"), "action": "block" });
        for list in [path.clone(), format!("{path}/mailboxes/p{}", n / 20 * 20)] {
            succeeded(api.post(&format!("{list}/senders"), block.clone()))?;
        }
    }
    Ok(())
}

/// Adds a directory that feeds a further domain. Returns its path.
fn add_directory(panel: &Panel, api: &Api, customer: &Customer, all: &Directories) -> Result<String, String> {
    let domain = format!("staff.{}", customer.domain());
    succeeded(api.post(&format!("{}/domains", customer.path), json!({ "name": domain })))?;
    assign(panel, api, &format!("{}/domains/{domain}", customer.path))?;
    let mut settings = all.healthy.settings();
    let port = all.ports()[usize::from(customer.has_silent_directory())];
    settings["server"] = json!(format!("ldaps://relay.example:{port}"));
    settings["domains"] = json!([domain]);
    let list = format!("{}/directories", customer.path);
    Ok(format!("{list}/{}", succeeded(api.post(&list, settings))?.string("/id")))
}

fn add_customer(
    panel: &Panel,
    api: &Api,
    number: u64,
    all: &Directories,
    hour: u64,
) -> Result<Customer, String> {
    let body = json!({
        "name": format!("Clinic {number:05}"),
        "domain": format!("c{number}.example"),
        "administrator": format!("admin.c{number}@{PEOPLE}"),
    });
    // Customers that are created at the same moment may be told to try again.
    let created = (0..TRIES).map(|_| api.post("/customers", body.clone())).find(|it| it.status != 429);
    let path = format!("/customers/{}", succeeded(created.ok_or("it is told to wait")?)?.string("/id"));
    let mut customer = Customer { number, path, directory: None };
    assign(panel, api, &customer.domain_path())?;
    add_people(api, &customer, hour)?;
    if number % 10 == 9 {
        customer.directory = Some(add_directory(panel, api, &customer, all)?);
    }
    Ok(customer)
}

/// Does `work` for the numbers below `count`, and returns the results in order.
///
/// # Errors
/// The first refusal, after which no further number is begun.
fn for_all<T: Send>(
    panel: &Panel,
    count: u64,
    work: impl Fn(&Api, u64) -> Result<T, String> + Sync,
) -> Result<Vec<T>, String> {
    let next = AtomicU64::new(0);
    let done = Mutex::new(BTreeMap::new());
    let refusal = Mutex::new(None);
    let worker = |api: Api| {
        while lock(&refusal).is_none()
            && let number = next.fetch_add(1, Ordering::Relaxed)
            && number < count
        {
            match work(&api, number) {
                Ok(result) => drop(lock(&done).insert(number, result)),
                Err(why) => _ = lock(&refusal).get_or_insert(format!("customer {number}: {why}")),
            }
        }
    };
    std::thread::scope(|scope| {
        for api in (1..=WORKERS).map(|n| panel.api().from(&format!("127.0.9.{n}"))) {
            scope.spawn(|| worker(api));
        }
    });
    let all = std::mem::take(&mut *lock(&done)).into_values().collect();
    lock(&refusal).take().map_or(Ok(all), Err)
}

/// Adds `count` customers, whose digests go at `hour`.
pub(super) fn add_customers(
    panel: &Panel,
    all: &Directories,
    count: u64,
    hour: u64,
) -> Result<Vec<Customer>, String> {
    for_all(panel, count, |api, number| add_customer(panel, api, number, all, hour))
}

/// Has a message quarantined for every second person.
pub(super) fn fill_quarantine(panel: &Panel, customers: &[Customer]) -> Result<(), String> {
    let fill = |_: &Api, number: u64| {
        let customer = &customers[number as usize];
        let mut client = panel.stranger(1);
        let mut all = (0..customer.people()).step_by(2).map(|n| format!("p{n}@{}", customer.domain()));
        all.try_for_each(|to| {
            let text = letter(&to, "An offer", SUSPICIOUS);
            let mut tries = 1..TRIES;
            while let Err(reply) = client.send(STRANGER, &to, &text) {
                if reply.starts_with('5') || tries.next().is_none() {
                    return Err(reply);
                }
                eprintln!("sending again to {to}, after: {reply}");
                std::thread::sleep(Duration::from_secs(1));
                client = panel.stranger(1);
            }
            Ok(())
        })
    };
    for_all(panel, customers.len() as u64, fill).map(drop)
}
