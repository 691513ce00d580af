//! Pure. A route's choice whether to keep mail. A route that has never chosen keeps it.

use std::borrow::Cow;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

/// The choice; `None` if there was none. It is stored and shown as a `bool`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "bool", into = "bool")]
pub struct Keeping(pub Option<bool>);

impl Keeping {
    /// True unless somebody has turned it off.
    pub fn is_on(self) -> bool {
        self.0.unwrap_or(true)
    }
}

impl From<bool> for Keeping {
    fn from(is_on: bool) -> Keeping {
        Keeping(Some(is_on))
    }
}

impl From<Keeping> for bool {
    fn from(keeping: Keeping) -> bool {
        keeping.is_on()
    }
}

impl Encode for Keeping {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.is_on().encode(encoder)
    }
}

impl<Context> Decode<Context> for Keeping {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Keeping, DecodeError> {
        bool::decode(decoder).map(Keeping::from)
    }
}

impl JsonSchema for Keeping {
    fn schema_name() -> Cow<'static, str> {
        bool::schema_name()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        bool::json_schema(generator)
    }
}
