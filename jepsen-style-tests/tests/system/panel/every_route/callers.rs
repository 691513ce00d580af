//! The callers of the permission table, and how each sends a request.

use std::sync::{Arc, Mutex};

use jepsen_style_tests::panel::{
    Browser, Endpoint, ORIGIN, Panel, Person, Request, Reseller, Response, Tenant,
};
use serde_json::{Value, json};

use super::table::{Call, is_api, unique};

/// The credentials of one caller. Responses never change them.
#[derive(Clone)]
pub struct Caller {
    /// The letter in the table.
    pub column: char,
    pub name: String,
    pub cookies: String,
    /// The API key, or nothing.
    pub key: String,
    /// Unused recovery codes, of a person.
    codes: Arc<Mutex<Vec<String>>>,
    form_token: String,
    endpoint: Endpoint,
}

impl Caller {
    /// Creates the caller of a column, at `tenant`, its `reseller` or among staff.
    pub fn create(
        panel: &Panel,
        tenant: &Tenant,
        reseller: &Reseller,
        column: char,
        earlier: &[Caller],
    ) -> Caller {
        let name = format!("desk{}", unique());
        let (person, role) = match column {
            'V' => return Caller::of_browser(panel, column, &panel.browser()),
            'M' => {
                let browser = panel.mailbox_user(&format!("info@{}", tenant.domain));
                return Caller::of_browser(panel, column, &browser);
            }
            'A' => (panel.administrator(tenant), None),
            'Q' => (panel.person(tenant, &name, "customer_admin", &[]), Some("quarantine_manager")),
            'D' => (panel.person(tenant, &name, "customer_admin", &[]), Some("domain_admin")),
            'T' | 'E' => {
                let person = panel.colleague(reseller, &name, json!({ "role": "reseller_admin" }));
                (person, (column == 'T').then_some("technician"))
            }
            's' | 'r' => (panel.staff(&name, &["--superuser"]), (column == 's').then_some("support")),
            _ => (panel.staff(&name, &["--superuser", "--us-person"]), (column == 'S').then_some("support")),
        };
        // A key gets only the permissions that its maker has now.
        if "QD".contains(column) {
            let administrator = panel.api_with(&earlier.iter().find(|it| it.column == 'A').unwrap().key);
            let confirmation = format!("{}/confirmation", panel.person_path(&person));
            administrator.post(&confirmation, Value::Null).assert_ok();
        }
        let key = panel.key(&person, &[]).key;
        if let Some(role) = role {
            demote(panel, tenant, &person, role);
        }
        let codes = Arc::new(Mutex::new(person.recovery_codes()));
        Caller { key, codes, ..Caller::of_browser(panel, column, &person.browser) }
    }

    fn of_browser(panel: &Panel, column: char, browser: &Browser) -> Caller {
        let form_token = browser.open("/login").form("").value("form_token").unwrap().into();
        let cookies = browser.cookies();
        let endpoint = panel.endpoint.clone();
        Caller {
            column,
            name: column.into(),
            cookies,
            key: String::new(),
            codes: Arc::default(),
            form_token,
            endpoint,
        }
    }

    /// The same person with a new key, made at `scope` with these terms.
    pub fn with_key(&self, panel: &Panel, scope: &str, name: &str, mut terms: Value) -> Caller {
        terms["name"] = name.into();
        let key = panel.api_with(&self.key).post(&format!("{scope}/keys"), terms).string("/secret");
        Caller { name: format!("{} with {name}", self.name), key, ..self.clone() }
    }

    /// Takes one of the recovery codes.
    pub fn proof(&self) -> String {
        self.codes.lock().unwrap().pop().unwrap_or_default()
    }

    pub fn get(&self, path: &str) -> Response {
        self.send(&Call { method: "GET".into(), path: path.into(), body: Value::Null })
    }

    /// Sends a request with cookie, key, form token and a version that matches any.
    pub fn send(&self, call: &Call) -> Response {
        let mut request = Request::new(&call.method, &call.path).header("Cookie", &self.cookies);
        if !self.key.is_empty() {
            request = request.header("Authorization", &format!("Bearer {}", self.key));
        }
        if is_api(&call.path) {
            request = request.header("If-Match", "*").json(&call.body);
        } else if call.method == "POST" {
            let form = serde_urlencoded::to_string(self.fields(call)).unwrap();
            request =
                request.header("Origin", ORIGIN).body("application/x-www-form-urlencoded", form.as_bytes());
        }
        // A new network each time keeps the limits on guesses and log lines out of the way.
        let mut endpoint = self.endpoint.clone();
        let [.., high, low] = unique().to_be_bytes();
        endpoint.source = [127, high, low, 1].into();
        let response = endpoint.send(request);
        if response.body.contains("id=\"recovery-codes\"") {
            *self.codes.lock().unwrap() = response.recovery_codes();
        }
        response
    }

    /// The fields of a form, with the hidden ones.
    pub fn fields(&self, call: &Call) -> Value {
        let mut fields = json!({ "form_token": self.form_token, "version": "*" });
        fields.as_object_mut().unwrap().extend(call.body.as_object().unwrap().clone());
        fields
    }
}

fn demote(panel: &Panel, tenant: &Tenant, person: &Person, role: &str) {
    let people = format!("{}/people", person.scope);
    let id = panel.api().get(&format!("{people}?q={}", person.address)).string("/items/0/id");
    let domains = Vec::from_iter((person.scope == tenant.path).then_some(&tenant.domain));
    panel.api().patch(&format!("{people}/{id}"), json!({ "role": role, "domains": domains })).assert_ok();
}

/// Runs `check` for several callers at once, so that their refusals share commits.
pub fn for_each(callers: &[&Caller], check: &(dyn Fn(&Caller) -> Option<String> + Sync)) -> Vec<String> {
    let run = |group: &[&Caller]| {
        std::thread::scope(|scope| {
            let threads: Vec<_> = group.iter().map(|caller| scope.spawn(move || check(caller))).collect();
            threads.into_iter().filter_map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
        })
    };
    callers.chunks(3).flat_map(run).collect()
}
