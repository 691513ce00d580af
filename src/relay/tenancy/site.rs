//! Pure. The service as its customers know it: name, address and support contact.

/// The name of a service that has chosen none.
pub const PRODUCT: &str = "Holdfast";

/// The service's face, from `[panel]`.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// The start of links, without a final slash.
    pub url: String,
    /// The service's name.
    pub name: String,
    /// The way to reach support; empty if none is named.
    pub support: String,
}

impl Site {
    /// Returns `text` with the lines that end each of the service's mails.
    pub fn signed(&self, text: String) -> String {
        match (self.name == PRODUCT, self.support.is_empty()) {
            (true, true) => text,
            (_, true) => format!("{text}\n-- \n{}\n", self.name),
            (_, false) => format!("{text}\n-- \n{}\nSupport: {}\n", self.name, self.support),
        }
    }
}
