//! Finding things in the API.

use jepsen_style_tests::panel::{Panel, Person};

/// Returns the path of a person.
pub(crate) fn path_of(panel: &Panel, person: &Person) -> String {
    let found = panel.api().get(&format!("{}/people?q={}", person.scope, person.address));
    format!("{}/people/{}", person.scope, found.string("/items/0/id"))
}
