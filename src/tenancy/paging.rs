//! Pure. Pages of lists. A cursor is a position in a list that the caller may read.

use data_encoding::HEXLOWER;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::error::{ServiceError, ServiceResult};
use super::pasted;
use super::search::Words;
use super::unicode::readable;

/// Items on a page unless the request says otherwise.
pub const LIMIT_DEFAULT: usize = 100;
/// Most items on a page.
pub const LIMIT_MAX: usize = 500;
/// Most records that one page examines. A search that reaches it returns a short page and a cursor.
pub const SCAN_MAX: usize = 2000;

/// The part of a list to return.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct PageRequest {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// Most items to return; 100 by default.
    #[schemars(range(min = 1, max = 500))]
    pub limit: Option<usize>,
    /// Words to search for, in any order and case.
    pub q: Option<String>,
}

impl PageRequest {
    /// Returns the checked number of items.
    pub fn limit(&self) -> ServiceResult<usize> {
        match self.limit.unwrap_or(LIMIT_DEFAULT) {
            limit @ 1..=LIMIT_MAX => Ok(limit),
            _ => Err(ServiceError::invalid("limit", format!("Ask for 1 to {LIMIT_MAX} items."))),
        }
    }

    /// Returns the position from which [`cursor`] made `after`.
    pub fn position(&self) -> ServiceResult<Option<String>> {
        let Some(after) = self.after.as_ref().filter(|after| !after.is_empty()) else { return Ok(None) };
        let position = HEXLOWER.decode(after.as_bytes()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        position
            .map(Some)
            .ok_or_else(|| ServiceError::invalid("after", "Use the `next` of the previous page."))
    }

    /// Returns the search text in lower case; empty if there is none.
    pub fn search(&self) -> String {
        self.q.as_deref().unwrap_or_default().trim().to_lowercase()
    }

    /// Returns the address in the search text, or else that text.
    pub fn address_search(&self) -> String {
        pasted::address(&self.search()).into_owned()
    }

    /// True if `text` has the words of the search, or the address or domain in it, in either spelling.
    pub fn matches(&self, text: &str) -> bool {
        self.q.is_none() || self.matcher()(text)
    }

    /// Returns the words of the search, and the address or domain in it as people read that.
    pub(super) fn spellings(&self) -> [Words; 2] {
        let typed = self.search();
        [Words::of(&typed), Words::of(&readable(&pasted::name(&typed)))]
    }

    /// Returns [`PageRequest::matches`] for many texts.
    pub fn matcher(&self) -> impl Fn(&str) -> bool + use<> {
        let [typed, meant] = self.spellings();
        move |text: &str| typed.are_in(text) || meant.are_in(&readable(text))
    }

    /// True if the search text has `id` in it, as a pasted link does.
    pub fn names_id(&self, id: &str) -> bool {
        self.search().contains(id)
    }
}

/// Returns the cursor of the page that follows `position`.
pub fn cursor(position: &str) -> String {
    HEXLOWER.encode(position.as_bytes())
}

/// One page of a list.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "{T}Page")]
pub struct Page<T> {
    /// The items.
    pub items: Vec<T>,
    /// The `after` of the next page; null on the last page. A short page may have a next one.
    pub next: Option<String>,
}

impl<T> Page<T> {
    /// Converts each item.
    pub fn map<U>(self, convert: impl FnMut(T) -> U) -> Page<U> {
        Page { items: self.items.into_iter().map(convert).collect(), next: self.next }
    }

    /// Pages a short list that is in memory. Each item comes with its unique position.
    pub fn of(mut items: Vec<(String, T)>, request: &PageRequest) -> ServiceResult<Page<T>> {
        let after = request.position()?;
        let limit = request.limit()?;
        items.retain(|(position, _)| Some(position) > after.as_ref());
        items.sort_by(|a, b| a.0.cmp(&b.0));
        let next = (items.len() > limit).then(|| cursor(&items[limit - 1].0));
        Ok(Page { items: items.into_iter().take(limit).map(|(_, item)| item).collect(), next })
    }
}
