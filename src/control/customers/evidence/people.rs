//! The answers about people: who has access, who looked, and what was changed.

use std::collections::BTreeSet;

use holdfast_base::sync::lock;
use holdfast_core::queue::tables::mailboxes::MailboxList;
use holdfast_events::trace::evidence::document::Mark::{Configured, Measured, NoData, NotMet, Stated};
use holdfast_events::trace::evidence::document::Section;
use holdfast_events::trace::rows::figures::Cases;
use holdfast_events::trace::wording::listed;
use holdfast_tenancy::activity::{self, Activity, ActivityKind, RETENTION_DAYS};
use holdfast_tenancy::api_key::ApiKey;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::filter::place::quarantine_owner_of;
use holdfast_tenancy::mailbox_user::MailboxUser;
use holdfast_tenancy::person::Person;
use holdfast_tenancy::reseller::Reseller;
use holdfast_tenancy::sso::settings::Sso;
use holdfast_tenancy::{Realm, Role, ServiceResult};

use super::facts::{Facts, number, time, yes};

/// Returns an entry's text, with its domain.
fn what(entry: &Activity) -> String {
    let domain = entry.domain.as_ref().filter(|name| !entry.text.contains(*name));
    format!("{}{}", entry.text, domain.map(|name| format!(" ({name})")).unwrap_or_default())
}

impl Facts<'_> {
    fn realm(&self) -> Realm {
        self.customer.as_ref().map_or(Realm::Staff, |it| Realm::Customer(it.id.clone()))
    }

    /// Counts the addresses that can log in by a link.
    fn mailbox_logins(&self, customer: &Customer) -> ServiceResult<u64> {
        let mut count = 0;
        for claim in self.read(|view| view.all(&Domain::prefix(&customer.id)))? {
            let list = self.read(|view| Ok(view.queue().list_for(&claim.name).cloned()))?;
            for name in list.iter().filter(|_| claim.proven_at.is_some()).flat_map(MailboxList::names) {
                // One lock for each, because Raft waits for the queue.
                let may_log_in =
                    self.read(|view| MailboxUser::may_log_in(view, &quarantine_owner_of(&claim), name))?;
                count += u64::from(may_log_in);
            }
        }
        Ok(count)
    }

    fn keys(&self) -> ServiceResult<Cases> {
        let mut keys = Cases::default();
        for key in self.read(|view| view.all(&ApiKey::prefix(&self.realm())))? {
            let used =
                self.read(|view| view.get(&key.use_key()))?.map_or("never".into(), |it| time(it.at).date());
            keys.add(&[
                &key.name,
                &Vec::from_iter(key.permissions.iter().map(|it| it.word())).join(", "),
                &time(key.expires_at),
                &used,
            ]);
        }
        Ok(keys)
    }

    fn redirection(&self, it: &mut Section) {
        let operations = &self.service.operations;
        let has_panel = operations.facts.get().config.as_ref().is_some_and(|it| it.panel.listen.is_some());
        if !has_panel && self.customer.is_none() && !Owner::exists(&lock(&operations.queue)) {
            return;
        }
        let (mark, nodes) = self
            .of_all_nodes(|it| it.settings.lines().any(|line| line == "panel.routing_needs_consent = true"));
        it.answer("Redirection by staff", mark, format!("{nodes} need the customer's consent before staff change where its mail goes, and a TXT record before they assign a domain. At any other node a superuser can get new and waiting mail in that way, and the activity shows it."));
    }

    /// Answers for the customer's reseller, if it has one, and lists its people who see the customer.
    fn reseller(&self, it: &mut Section) -> ServiceResult<Option<Cases>> {
        let (Some(customer), Some(reseller)) =
            (&self.customer, self.read(|view| Reseller::of(view, &self.realm()))?)
        else {
            return Ok(None);
        };
        let mut people = Cases::default();
        for person in self
            .read(|view| view.all(&Person::prefix(&reseller.realm())))?
            .iter()
            .filter(|it| it.serves(customer))
        {
            people.add(&[&person.address, &person.role.label(), &yes(person.us_person)]);
        }
        let text = format!(
            "{} manages this customer. {} change its settings, also by their API keys, and see {}.",
            reseller.name,
            number(people.total, "of its people can|of its people can"),
            customer.resellers_access().label()
        );
        it.answer("The reseller", Configured, text);
        Ok(Some(people))
    }

    /// Answers which of our staff see a customer.
    fn staff(&self, customer: &Customer, it: &mut Section) -> ServiceResult<()> {
        let staff = self.read(|view| view.all(&Person::prefix(&Realm::Staff)))?;
        let [superusers, support] = [Role::Superuser, Role::Support].map(|role| {
            staff
                .iter()
                .filter(|it| it.role == role && it.is_active() && (it.us_person || !customer.restricted))
                .count() as u64
        });
        let limit = if customer.restricted {
            "Only staff marked as US persons see this customer in the panel"
        } else {
            "All staff see this customer in the panel"
        };
        it.answer(
                "The service's staff",
                Configured,
                format!(
                    "{limit}: {}, and {support} in support, who need its consent to read logs. In the panel only US persons see senders and subjects, and all need a separate consent to read the text of mail. Staff saw the first invitation, so check that each account below is its owner's.",
                    number(superusers, "superuser|superusers")
                ),
            );
        Ok(())
    }

    pub(super) fn access(&self) -> ServiceResult<Section> {
        let mut it = Section::new("Who has access?", "HIPAA 164.312(a), (d); NIST 3.1.1, 3.5.3");
        let people = self.read(|view| view.all(&Person::prefix(&self.realm())))?;
        let [mut listed, mut operators] = <[Cases; 2]>::default();
        for person in &people {
            let login = match (person.password_hash.is_some(), person.identity.is_some()) {
                (true, true) => "password or single sign-on",
                (true, false) => "password",
                (false, true) => "single sign-on",
                (false, false) => "only invited",
            };
            let reach = match self.customer {
                Some(_) if person.role.is_per_domain() => {
                    Vec::from_iter(person.domains.iter().cloned()).join(", ")
                }
                Some(_) => "all".into(),
                None => yes(person.us_person).into(),
            };
            listed.add(&[
                &person.address,
                &person.role.label(),
                &reach,
                &login,
                &yes(person.totp_secret.is_some()),
            ]);
        }
        let keys = self.keys()?;
        let [active, guarded] = [false, true].map(|needs| {
            people.iter().filter(|it| it.is_active() && (!needs || it.totp_secret.is_some())).count() as u64
        });
        let whose = if self.customer.is_some() { "The customer" } else { "The staff" };
        it.answer(
            "Accounts",
            Configured,
            format!(
                "{whose} has {} in the panel, {guarded} with the panel's second factor, and {}.",
                number(active, "account|accounts"),
                number(keys.total, "API key|API keys")
            ),
        );
        if let Some(customer) = &self.customer {
            let users = self.mailbox_logins(customer)?;
            it.answer(
                "Mailbox users",
                Configured,
                format!(
                    "Besides those accounts, {} log in by a mailed link, without a second factor.",
                    number(users, "address can|addresses can")
                ),
            );
            if let Some(sso) = self.read(|view| view.get(&Sso::key(&customer.id)))? {
                match sso.second_factor {
                    Some(said) => it.answer(
                        "Single sign-on",
                        Stated,
                        format!(
                            "{} enforces a second factor, so the panel asks for none. Stated by {} on {}.",
                            sso.issuer,
                            said.by,
                            time(said.at).date()
                        ),
                    ),
                    None => it.answer(
                        "Single sign-on",
                        Configured,
                        format!("A login at {} is followed by the panel's second factor.", sso.issuer),
                    ),
                }
            }
            self.staff(customer, &mut it)?;
        }
        let resellers_people = self.reseller(&mut it)?;
        self.redirection(&mut it);
        let is_restricted = self
            .customer
            .as_ref()
            .map_or_else(|| self.service.operations.has_restricted_customer(), |it| it.restricted);
        if is_restricted {
            let (mark, nodes) = self
                .of_all_nodes(|it| it.settings.lines().any(|line| line == "admin.us_persons_only = true"));
            it.answer("US persons only", mark, format!("{nodes} refuse operators who are not marked as US persons. The system cannot verify that mark."));
        }
        it.answer("Operators' second factor", NotMet, "An operator's certificate is one factor, and only those that were used are listed. Root on a node can read the mail that waits there, and the system cannot record that.");
        for key in self.figures.operators.keys() {
            operators.add(&Vec::from_iter(Vec::from_iter(key.split('\t')).iter().map(|it| it as _)));
        }
        it.list(
            "People",
            &[
                "Address",
                "Role",
                if self.customer.is_some() { "Domains" } else { "US person" },
                "Login",
                "Second factor",
            ],
            listed,
        );
        if let Some(people) = resellers_people {
            it.list(
                "The reseller's people who see this customer",
                &["Address", "Role", "Marked as US person"],
                people,
            );
        }
        it.list("API keys", &["Name", "Permissions", "Expires", "Last used"], keys);
        it.list("Operators seen", &["Certificate", "Role", "Marked as US person"], operators);
        Ok(it)
    }

    /// Returns the changes in the activity, or all else.
    fn entries(&self, of_changes: bool) -> ServiceResult<Vec<Activity>> {
        let after_us = self.span().0.0 as i64 * 1000 - 1;
        let all = self.read(|view| Ok(activity::entries_after(view, &self.realm(), after_us)))?;
        let is_wanted = |it: &Activity| self.covers(it.at) && (it.kind == ActivityKind::Change) == of_changes;
        Ok(all.into_iter().map(|(_, it)| it).filter(is_wanted).collect())
    }

    /// Returns the readings of quarantined mail by staff or a reseller.
    fn readings(&self) -> ServiceResult<Vec<Activity>> {
        let after_us = self.span().0.0 as i64 * 1000 - 1;
        let all = self.read(|view| Ok(activity::readings_after(view, &self.realm(), after_us)))?;
        Ok(all.into_iter().filter(|it| self.covers(it.at)).collect())
    }

    /// Lists the changes, or all else. Also returns the number by staff, and a word on their reach.
    fn activity(&self, of_changes: bool) -> ServiceResult<(Cases, u64, String)> {
        let from = self.span().0;
        let mut cases = Cases::default();
        let mut by_staff = 0;
        for it in &self.entries(of_changes)? {
            cases.add(&[&time(it.at), &it.actor.name, &yes(it.actor.is_staff), &what(it)]);
            by_staff += u64::from(it.actor.is_staff);
        }
        let reach = self.read(|view| activity::reach(view, &self.realm(), true))?;
        let expired = holdfast_events::trace::statement::Time::of_day(
            self.now.day().saturating_sub(RETENTION_DAYS - 1),
        );
        let since = reach.iter().filter_map(|it| it.complete_since.map(time)).fold(expired, Ord::max);
        Ok((
            cases,
            by_staff,
            if since > from {
                format!(" Entries from before {since} may be only in the archives.")
            } else {
                String::new()
            },
        ))
    }

    pub(super) fn looks(&self) -> ServiceResult<Section> {
        let mut it = Section::new("Who looked?", "HIPAA 164.312(b); NIST 3.3.1, 3.3.2");
        let (cases, by_staff, reach) = self.activity(false)?;
        let looks = &self.figures.looks;
        let rest = if self.customer.is_some() {
            format!(", {by_staff} of them by the service's staff")
        } else {
            " by staff. What they viewed of a customer is in that customer's evidence".into()
        };
        it.answer(
            "In the panel",
            if cases.total > 0 || self.has_records && reach.is_empty() { Measured } else { NoData },
            format!(
                "{}{rest}. Repeated views of the same page count once an hour.{reach}",
                number(cases.total, "view, login or refusal|views, logins and refusals")
            ),
        );
        let unmarked: u64 =
            self.figures.operators.iter().filter(|it| it.0.ends_with("\tno")).map(|it| it.1).sum();
        let subject = if self.customer.is_some() { " that showed this customer" } else { "" };
        // An absence of reads is a finding only where no record is missing.
        let is_known = looks.total > 0 || self.has_records && self.gaps.total == 0;
        let mark = (if is_known { Measured } else { NoData })
            .if_met(unmarked == 0 || !self.customer.as_ref().is_some_and(|it| it.restricted));
        it.answer("Operators' reads", mark, format!("The records have {}{subject}, {unmarked} of them by a certificate without the mark of a US person. Each node counts the same command once an hour.", number(looks.total, "read|reads")));
        let all_readings = self.readings()?;
        let mut readings = Cases::default();
        let mut others = Cases::default();
        for look in self.entries(false)?.iter().filter(|it| self.customer.is_some() && it.actor.is_staff) {
            let cases = if all_readings.contains(look) { &mut readings } else { &mut others };
            cases.add(&[&time(look.at), &look.actor.name, &what(look)]);
        }
        if self.customer.is_some() {
            let text = format!(
                "Our staff read {} in the panel.{reach}",
                number(readings.total, "quarantined message|quarantined messages")
            );
            it.answer(
                "Mail read by staff",
                if is_known || readings.total > 0 { Measured } else { NoData },
                text,
            );
        }
        it.list("Mail read by staff", &["Time", "Who", "What"], readings);
        let mut of_reseller = Cases::default();
        for look in all_readings.iter().filter(|it| it.actor.is_reseller) {
            of_reseller.add(&[&time(look.at), &look.actor.name, &what(look)]);
        }
        if of_reseller.total > 0 {
            it.list("Mail read by a reseller", &["Time", "Who", "What"], of_reseller);
        }
        it.list_as("other-looks-by-staff.csv", "Other views by staff", &["Time", "Who", "What"], others);
        it.list_as("looks-in-the-panel.csv", "Views in the panel", &["Time", "Who", "Staff", "What"], cases);
        it.list("Reads by operators", &["Time", "Certificate", "Command"], looks.clone());
        Ok(it)
    }

    pub(super) fn changes(&self) -> ServiceResult<Section> {
        let mut it = Section::new("What was changed?", "HIPAA 164.312(b), (c); NIST 3.4.1, 3.4.3");
        let (cases, by_staff, reach) = self.activity(true)?;
        let mut acts = Cases::default();
        it.answer(
            "Changes in the panel",
            if cases.total > 0 || self.has_records && reach.is_empty() { Measured } else { NoData },
            format!(
                "{}, {by_staff} of them by the service's staff.{reach}",
                number(cases.total, "change|changes")
            ),
        );
        for (name, census) in self.answering() {
            let place = if name.is_empty() { String::new() } else { format!(" at {name}") };
            match &census.chain {
                Ok(Some((since, hash))) => it.answer("Audit log", Measured, format!("The hash chain of operators' acts{place} is unbroken since {since}. Its last hash begins with {hash:.16}.")),
                Ok(None) => it.answer("Audit log", NoData, format!("No operator's act is recorded{place}.")),
                Err(why) => it.answer("Audit log", NotMet, format!("The hash chain of operators' acts{place} is broken: {why}")),
            }
            acts.merge(&census.acts);
        }
        let versions = Vec::from_iter(BTreeSet::from_iter(self.statuses().map(|it| &it.1.version)));
        let within = self.answering().map(|it| it.1.drift.len()).sum::<usize>();
        let drift = (within + self.service.operations.fleet_drift().len()) as u64;
        let mark = self.of_all_nodes(|_| true).0.if_met(drift == 0);
        let settings = if drift == 0 {
            "Their settings agree".into()
        } else {
            format!("They differ in {}", number(drift, "setting|settings"))
        };
        it.answer(
            "Versions and settings",
            mark,
            format!("The nodes that answered run Holdfast {}. {settings}.", listed(&versions)),
        );
        it.list("Changes in the panel", &["Time", "Who", "Staff", "What"], cases);
        it.list("Acts of operators", &["Time", "Certificate", "Act", "Result"], acts);
        Ok(it)
    }
}
