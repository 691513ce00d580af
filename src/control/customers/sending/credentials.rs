//! Creates, lists, approves and revokes the credentials by which a customer sends.
//!
//! A caller who is limited to some domains sees the credentials that reach them, and changes only
//! those that reach no others.
//!
//! `forwarding` is on by default in the panel, and off in the API. Staff get a mail about a network
//! that awaits approval, for up to three of a customer's in a day.

use std::collections::BTreeSet;

use holdfast_base::config::parse_networks;
use holdfast_tenancy::allowance::{Allowance, Renewal};
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::maker::Maker;
use holdfast_tenancy::paging::LIMIT_MAX;
use holdfast_tenancy::sending::credential::{Bucket, CREDENTIALS_MAX, CredentialKind, SendingCredential};
use holdfast_tenancy::{
    CredentialId, CustomerId, Event, Page, PageRequest, Permission, Realm, ServiceError, ServiceResult,
    Timestamp, View, input, people, secret,
};
use holdfast_tenancy::{Transaction, outbox};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::customers::caller::Caller;
use crate::customers::keys::check_networks;

/// The mails to staff about one customer's networks.
const APPROVALS: Allowance =
    Allowance { purpose: "network-approvals", uses_max: 3, renewal: Renewal::AllAfter(86_400) };
/// Hexadecimal digits of a password. Many scanners and printers take no more.
const PASSWORD_CHARS: usize = 32;

/// The state of a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CredentialState {
    /// It works.
    Active,
    /// Staff have not approved its networks yet.
    Unapproved,
    /// It has reached its end.
    Expired,
    /// The service no longer takes mail from its cloud.
    Disabled,
}

/// A credential for sending, without its password.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Credential")]
pub struct CredentialInfo {
    /// The id. It is the user name of a login.
    pub id: CredentialId,
    /// The purpose.
    pub name: String,
    /// The kind.
    pub kind: CredentialKind,
    /// The state.
    pub state: CredentialState,
    /// The domains as which it sends; empty for all verified ones.
    pub domains: BTreeSet<String>,
    /// The networks from which it works; empty for all.
    pub networks: Vec<String>,
    /// The id of its Microsoft tenant.
    pub tenant: Option<String>,
    /// True if it may forward other people's mail, which we do not sign.
    pub forwarding: bool,
    /// The person or key that has created it; null if that is not on record.
    pub made_by: Option<String>,
    /// The time of creation.
    pub created_at: Timestamp,
    /// The end, if it has one.
    pub expires_at: Option<Timestamp>,
}

/// A credential to create.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewCredential {
    /// The purpose.
    #[schemars(length(min = 1, max = 100), example = &"Exchange")]
    pub name: String,
    /// The kind; `login` by default.
    pub kind: Option<CredentialKind>,
    /// The domains as which it sends; empty for all verified ones, including future ones.
    #[serde(default)]
    pub domains: Vec<String>,
    /// The addresses or networks from which it works. The kind `network` needs them.
    #[serde(default)]
    pub networks: Vec<String>,
    /// The tenant's id, for the kind `microsoft`.
    pub tenant: Option<String>,
    /// Allows other people's mail, as aliases, groups and redirects send it. A mail server needs this.
    #[serde(default)]
    pub forwarding: bool,
    /// The end; none by default.
    pub expires_at: Option<Timestamp>,
}

/// A new credential.
#[derive(Serialize, JsonSchema)]
pub struct CreatedCredential {
    /// The credential.
    #[serde(flatten)]
    pub credential: CredentialInfo,
    /// The password of a login. It cannot be shown again.
    pub password: Option<String>,
}

impl Caller {
    /// Lists the kinds of credentials that the service takes; none if it takes no outgoing mail.
    pub fn credential_kinds(&self) -> Vec<CredentialKind> {
        let settings = self.service.settings();
        let is_taken = |kind: &CredentialKind| {
            settings
                .offer
                .as_ref()
                .is_some_and(|offer| kind.cloud().is_none_or(|it| offer.clouds.contains(&it)))
        };
        CredentialKind::ALL.into_iter().filter(is_taken).collect()
    }

    /// Lists credentials by name.
    pub async fn credentials(
        &self,
        customer: &str,
        request: &PageRequest,
    ) -> ServiceResult<Page<CredentialInfo>> {
        let id = self.read(|view| self.principal.customer(view, customer, Permission::SendingView))?.id;
        self.look(Event::customer(&id, "Looked at the credentials")).await?;
        let all = self.read(|view| self.visible_credentials(view, &id))?.into_iter();
        let found = all.filter(|it| request.matches(&it.name) || request.names_id(it.id.as_str()));
        Page::of(found.map(|it| (format!("{}  {}", it.name.to_lowercase(), it.id), it)).collect(), request)
    }

    /// True if a customer that the caller sees has any credential.
    pub fn sends_mail(&self, customer: &str) -> bool {
        let has_any = |view: &View<'_>| {
            Ok(!view
                .is_empty(&SendingCredential::prefix(&self.principal.visible_customer(view, customer)?.id)))
        };
        self.read(has_any) == Ok(true)
    }

    /// Reads a credential.
    pub async fn credential(&self, customer: &str, id: &str) -> ServiceResult<CredentialInfo> {
        let found = self.read(|view| self.find_credential(view, customer, id, Permission::SendingView))?;
        self.look(Event::customer(&found.customer, "Looked at the credentials")).await?;
        self.read(|view| Ok(self.describe(view, found)))
    }

    /// Creates a credential. A network works once staff have approved it.
    pub async fn create_credential(
        &self,
        customer: &str,
        new: &NewCredential,
    ) -> ServiceResult<CreatedCredential> {
        let kind = new.kind.unwrap_or_default();
        self.change(|tx| {
            let owner = self.principal.customer(tx, customer, Permission::SendingChange)?;
            let customer = owner.id.clone();
            self.service.offer(tx)?;
            let name = input::name("name", &new.name);
            let domains = self.check_sending_domains(tx, &customer, &new.domains);
            let networks = check_sending_networks(kind, &new.networks);
            let tenant = check_tenant(kind, new.tenant.as_deref());
            let off = ServiceError::invalid(
                "kind",
                "This service takes no mail from that provider without a login. Ask support.",
            );
            let past = ServiceError::invalid("expires_at", "Choose an end in the future, or none.");
            ServiceError::check_all(&[
                name.as_ref().err(),
                (!self.credential_kinds().contains(&kind)).then_some(&off),
                domains.as_ref().err(),
                networks.as_ref().err(),
                tenant.as_ref().err(),
                new.expires_at.filter(|end| *end <= tx.now()).map(|_| &past),
            ])?;
            tx.reserve(&SendingCredential::prefix(&customer), CREDENTIALS_MAX, "credentials")?;
            let password =
                (kind == CredentialKind::Login).then(|| tx.new_token()[..PASSWORD_CHARS].to_string());
            let credential = SendingCredential {
                customer,
                id: tx.new_id(),
                name: name?,
                kind,
                secret_hash: password.as_deref().map(secret::hash),
                tenant: tenant?,
                networks: networks?,
                domains: domains?,
                forwarding: new.forwarding,
                awaits_approval: kind == CredentialKind::Network,
                is_by_unmarked_staff: self.principal.actor.is_unmarked_provider(),
                maker: Some(Maker::of(tx, &self.principal, &owner)?),
                expires_at: new.expires_at,
                created_at: tx.now(),
            };
            credential.save(tx)?;
            if credential.awaits_approval {
                self.ask_for_approval(tx, &owner, &credential)?;
            }
            if self.principal.actor.is_provider()
                || credential.maker.as_ref().is_some_and(|it| it.reseller.is_some())
            {
                self.tell_of_credential(tx, &owner, &credential)?;
            }
            let event = event(&credential, "Created");
            Ok((CreatedCredential { credential: self.describe(tx, credential), password }, event))
        })
        .await
    }

    /// Tells a customer's administrators that somebody outside it can now send in its name.
    fn tell_of_credential(
        &self,
        tx: &mut Transaction<'_>,
        customer: &Customer,
        credential: &SendingCredential,
    ) -> ServiceResult<()> {
        let text = format!(
            "{} has created the credential \"{}\". Whoever has it can send mail as {}, signed with your key.\n\n\
             If you did not expect that, revoke it:\n{}\n",
            self.principal.actor.name,
            credential.name,
            customer.name,
            self.page_of(tx, credential)?,
        );
        let administrators = outbox::administrators(tx, customer, "")?;
        let realm = Realm::Customer(customer.id.clone());
        outbox::tell(tx, &realm, &administrators, "A credential for your outgoing mail was created", &text)
    }

    /// Returns the URL of a credential's page. One for all domains has its page below any of them.
    fn page_of(&self, view: &View<'_>, credential: &SendingCredential) -> ServiceResult<String> {
        let mut domains = view.all(&Domain::prefix(&credential.customer))?;
        domains.retain(|it| credential.covers(&it.name));
        let domain = domains.iter().min_by_key(|it| it.proven_at.is_none());
        let below = domain.map(|it| format!("/{}/sending/credentials/{}", it.name, credential.id));
        let url = &self.service.settings().site.url;
        Ok(format!("{url}/customers/{}/domains{}", credential.customer, below.unwrap_or_default()))
    }

    /// Tells our staff of a network that awaits approval. The list of customers shows it in any case.
    fn ask_for_approval(
        &self,
        tx: &mut Transaction<'_>,
        customer: &Customer,
        credential: &SendingCredential,
    ) -> ServiceResult<()> {
        if APPROVALS.spend(tx, customer.id.as_str()).is_err() {
            return Ok(());
        }
        let text = format!(
            "{} wants to send mail from {} without a login.\n\
             A superuser approves that once it is certain that nobody else uses these addresses.\n\n{}\n",
            customer.name,
            credential.networks.join(", "),
            self.page_of(tx, credential)?,
        );
        outbox::tell(tx, &Realm::Staff, &outbox::staff(tx, customer)?, "A network awaits approval", &text)
    }

    /// Confirms that a credential's networks are the customer's alone.
    pub async fn approve_credential(&self, customer: &str, id: &str) -> ServiceResult<CredentialInfo> {
        self.change(|tx| {
            let mut credential = self.find_credential(tx, customer, id, Permission::CustomersManage)?;
            if credential.kind != CredentialKind::Network {
                return Err(ServiceError::Refused(
                    "Only a credential for fixed addresses needs approval.".into(),
                ));
            }
            credential.awaits_approval = false;
            credential.save(tx)?;
            let event = event(&credential, "Approved");
            Ok((self.describe(tx, credential), event))
        })
        .await
    }

    /// Deletes a credential, which stops working at once, also on open connections.
    pub async fn revoke_credential(&self, customer: &str, id: &str) -> ServiceResult<()> {
        self.change(|tx| {
            let credential = self.find_credential(tx, customer, id, Permission::SendingChange)?;
            if !self.covers_all(&credential.domains) {
                return Err(ServiceError::Forbidden(
                    "This credential also sends for domains that you do not manage.".into(),
                ));
            }
            credential.delete(tx);
            Ok(((), event(&credential, "Revoked")))
        })
        .await
    }

    /// Lists the networks that await approval, with their customers' names. Needs the mark.
    pub fn unapproved_networks(&self) -> ServiceResult<Vec<(String, SendingCredential)>> {
        self.may_assign_domains().ok_or(ServiceError::NotFound)?;
        let all: Vec<_> = self
            .read(|view| Bucket::Unapproved.read(view, None).take(LIMIT_MAX).collect::<ServiceResult<_>>())?;
        all.into_iter().map(|it| Ok((self.visible_customer(it.customer.as_str())?.name, it))).collect()
    }

    pub(super) fn visible_credentials(
        &self,
        view: &View<'_>,
        customer: &CustomerId,
    ) -> ServiceResult<Vec<CredentialInfo>> {
        let mut all = view.all(&SendingCredential::prefix(customer))?;
        all.sort_by_key(|it| (it.name.to_lowercase(), it.created_at));
        Ok(all.into_iter().filter(|it| self.sees_credential(it)).map(|it| self.describe(view, it)).collect())
    }

    fn find_credential(
        &self,
        view: &View<'_>,
        customer: &str,
        id: &str,
        permission: Permission,
    ) -> ServiceResult<SendingCredential> {
        let customer = self.principal.customer(view, customer, permission)?.id;
        let id = CredentialId::parse(id).ok_or(ServiceError::NotFound)?;
        let found = view.get(&SendingCredential::prefix(&customer).key(id.as_str()))?;
        found.filter(|it| self.sees_credential(it)).ok_or(ServiceError::NotFound)
    }

    fn sees_credential(&self, credential: &SendingCredential) -> bool {
        credential.domains.is_empty() || credential.domains.iter().any(|name| self.principal.covers(name))
    }

    fn covers_all(&self, domains: &BTreeSet<String>) -> bool {
        self.principal.domains.as_ref().is_none_or(|own| !domains.is_empty() && domains.is_subset(own))
    }

    fn check_sending_domains(
        &self,
        view: &View<'_>,
        customer: &CustomerId,
        typed: &[String],
    ) -> ServiceResult<BTreeSet<String>> {
        // Without a customer only the spelling is checked, so the answer reveals none of its other domains.
        if !self.covers_all(&people::check_domains(view, &Realm::Staff, typed)?) {
            return Err(ServiceError::invalid("domains", "Name one or more of the domains that you manage."));
        }
        people::check_domains(view, &Realm::Customer(customer.clone()), typed)
    }

    fn describe(&self, view: &View<'_>, credential: SendingCredential) -> CredentialInfo {
        let state = match &credential {
            it if it.has_expired(view.now()) => CredentialState::Expired,
            it if !self.credential_kinds().contains(&it.kind) => CredentialState::Disabled,
            it if it.awaits_approval => CredentialState::Unapproved,
            _ => CredentialState::Active,
        };
        let SendingCredential {
            id,
            name,
            kind,
            mut domains,
            networks,
            tenant,
            forwarding,
            maker,
            created_at,
            expires_at,
            ..
        } = credential;
        domains.retain(|name| self.principal.covers(name));
        CredentialInfo {
            id,
            name,
            kind,
            state,
            domains,
            networks,
            tenant,
            forwarding,
            made_by: maker.map(|it| it.name),
            created_at,
            expires_at,
        }
    }
}

fn event(
    SendingCredential { customer, id, name, networks, domains, .. }: &SendingCredential,
    verb: &str,
) -> Event {
    let from = if networks.is_empty() { String::new() } else { format!(" for {}", networks.join(", ")) };
    let event = Event::customer(customer, format!("{verb} the credential \"{name}\" ({id}){from}"));
    domains.iter().filter(|_| domains.len() == 1).fold(event, |event, only| event.in_domain(only))
}

fn check_sending_networks(kind: CredentialKind, typed: &[String]) -> ServiceResult<Vec<String>> {
    let networks = check_networks(typed, None)?;
    let is_wide = parse_networks(&networks)
        .iter()
        .map(|it| it.prefix())
        .any(|(first, bits)| bits < Bucket::prefix_bits_min(first));
    let fault = match kind {
        CredentialKind::Network if networks.is_empty() => {
            "Enter the public addresses of your server, such as 192.0.2.7."
        }
        CredentialKind::Network if is_wide => {
            "Name only your own servers: at most a /16 of IPv4, or a /32 of IPv6."
        }
        _ => return Ok(networks),
    };
    Err(ServiceError::invalid("networks", fault))
}

fn check_tenant(kind: CredentialKind, typed: Option<&str>) -> ServiceResult<Option<String>> {
    let tenant = typed.unwrap_or_default().trim().trim_matches(['{', '}']).to_ascii_lowercase();
    let is_id = tenant.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && tenant.chars().all(|it| it == '-' || it.is_ascii_hexdigit());
    let fault = match kind {
        CredentialKind::Microsoft if is_id => return Ok(Some(tenant)),
        CredentialKind::Microsoft => {
            "Enter the tenant ID from the Microsoft Entra admin center: 32 digits and letters in five groups."
        }
        _ if tenant.is_empty() => return Ok(None),
        _ => "Only Microsoft 365 has a tenant ID. Leave it empty.",
    };
    Err(ServiceError::invalid("tenant", fault))
}
