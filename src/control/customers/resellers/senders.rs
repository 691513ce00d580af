//! A reseller's allowed and blocked senders, which count for all its customers.

use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_tenancy::filter::packed_senders;
use holdfast_tenancy::filter::senders::{self, SenderAction, SenderEntry};
use holdfast_tenancy::reseller::Reseller;
use holdfast_tenancy::{Event, Page, PageRequest, Permission, ServiceError, ServiceResult, View};

use crate::customers::caller::Caller;
use crate::customers::filter::senders::{read_senders, verb};

fn page_of(
    view: &View<'_>,
    owner: &QuarantineOwner,
    request: &PageRequest,
) -> ServiceResult<Page<SenderEntry>> {
    let all = packed_senders::all(view, &senders::list(owner, None))?.into_iter();
    Page::of(
        all.filter(|it| request.matches(&it.sender)).map(|it| (it.sender.clone(), it)).collect(),
        request,
    )
}

impl Caller {
    /// Returns a page of a reseller's list.
    pub fn resellers_senders(&self, id: &str, request: &PageRequest) -> ServiceResult<Page<SenderEntry>> {
        self.read(|view| {
            page_of(
                view,
                &Reseller::senders(&self.principal.reseller(view, id, Permission::SettingsView)?.id),
                request,
            )
        })
    }

    /// Returns a page of the list that a customer has from its reseller.
    pub fn inherited_senders(
        &self,
        customer: &str,
        request: &PageRequest,
    ) -> ServiceResult<Vec<SenderEntry>> {
        self.read(|view| match self.principal.visible_customer(view, customer)?.reseller_id() {
            Some(id) => Ok(page_of(view, &Reseller::senders(id), request)?.items),
            None => Ok(Vec::new()),
        })
    }

    /// Adds senders to a reseller's list, or changes their entries.
    pub async fn add_resellers_senders(
        &self,
        id: &str,
        typed: &[&str],
        action: SenderAction,
    ) -> ServiceResult<Vec<SenderEntry>> {
        self.change(|tx| {
            let reseller = self.principal.reseller(tx, id, Permission::SettingsChange)?;
            let names = read_senders(typed, false)?;
            let entry = |sender: &String| SenderEntry::new(sender, action, None, None, tx.now(), false);
            let entries = names.iter().map(entry).collect::<ServiceResult<Vec<_>>>()?;
            senders::put(tx, &Reseller::senders(&reseller.id), None, &entries)?;
            let named = if names.len() <= 5 { names.join(", ") } else { format!("{} senders", names.len()) };
            Ok((
                entries,
                Event::new(&reseller.realm(), format!("{} {named} for all customers", verb(action))),
            ))
        })
        .await
    }

    /// Removes a sender from a reseller's list.
    pub async fn remove_resellers_sender(&self, id: &str, typed: &str) -> ServiceResult<()> {
        self.change(|tx| {
            let reseller = self.principal.reseller(tx, id, Permission::SettingsChange)?;
            let sender = senders::parse(typed).ok_or(ServiceError::NotFound)?;
            let key = senders::list(&Reseller::senders(&reseller.id), None).key(&sender);
            packed_senders::get(tx, &key)?.ok_or(ServiceError::NotFound)?;
            packed_senders::remove(tx, key.as_str());
            Ok((
                (),
                Event::new(&reseller.realm(), format!("Removed {sender} from the senders of all customers")),
            ))
        })
        .await
    }
}
