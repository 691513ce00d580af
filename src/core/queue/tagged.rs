//! Pure. Tagged fields: a format that grows by a numbered line, without a feature level.
//!
//! A structure is stored as a map from tag to the field's bincode bytes. A field that has its
//! default is left out, so the default is part of the format. A tag is never reused.
//!
//! An unknown tag is an error, because a node that skipped it would treat mail differently from
//! its peers. Members therefore report the tags that they know, and a log entry allows those that
//! all know. Until then a command with the tag is refused.
//!
//! | tags | structure |
//! | --- | --- |
//! | 1 to 999 | `DomainSettings` |
//! | 1001 to 1999 | `TaggedExtensions` of an envelope |

use std::collections::{BTreeMap, BTreeSet};

use bincode::error::DecodeError;
use bincode::{Decode, Encode};
use holdfast_storage::codec;
use serde::{Deserialize, Serialize};

/// The number of a field.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode, Serialize, Deserialize)]
pub struct Tag(pub u16);

/// A set of tags.
pub type Tags = BTreeSet<Tag>;

/// The stored form of a structure.
pub(super) type Fields = BTreeMap<Tag, Vec<u8>>;

/// Removes a field from `fields` and decodes it.
pub(super) fn take<T: Decode<()> + Default>(fields: &mut Fields, tag: Tag) -> Result<T, DecodeError> {
    let value = fields.remove(&tag).map(|bytes| codec::decode("field", &bytes)).transpose();
    Ok(value
        .map_err(|error| DecodeError::OtherString(format!("tag {}: {error}", tag.0)))?
        .unwrap_or_default())
}

/// Fails if any field was not taken.
pub(super) fn refuse_unknown(fields: &Fields) -> Result<(), DecodeError> {
    fields.keys().next().map_or(Ok(()), |tag| Err(DecodeError::OtherString(unknown(*tag))))
}

/// Words the error for a tag that this version does not know.
pub(super) fn unknown(tag: Tag) -> String {
    format!("unknown tag {}; run the version that wrote it", tag.0)
}

/// Defines a structure from lines of `TAG name: Type`, with rising tags, and its encoding.
macro_rules! tagged {
    ($(#[doc = $doc:literal])* pub struct $name:ident {
        $($(#[doc = $field_doc:literal])* $tag:literal $field:ident: $type:ty,)*
    }) => {
        $(#[doc = $doc])*
        #[derive(Clone, PartialEq, Eq, Debug, Default)]
        pub struct $name {
            $($(#[doc = $field_doc])* pub $field: $type,)*
        }

        const _: () = {
            use bincode::error::{DecodeError, EncodeError};
            use $crate::queue::tagged::{Fields, Tag, refuse_unknown, take};

            let mut last = 0;
            $(
                assert!(last < $tag, "tags must rise");
                last = $tag;
            )*
            assert!(last > 0);

            impl $name {
                /// The tags of all fields.
                pub const TAGS: &[Tag] = &[$(Tag($tag)),*];

                /// Returns the tags of the fields that differ from their defaults.
                pub fn tags(&self) -> impl Iterator<Item = Tag> + use<> {
                    [$((self.$field != <$type>::default()).then_some(Tag($tag))),*].into_iter().flatten()
                }
            }

            impl bincode::Encode for $name {
                fn encode<E: bincode::enc::Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
                    let mut fields = Fields::new();
                    $(if self.$field != <$type>::default() {
                        fields.insert(Tag($tag), holdfast_storage::codec::encode(&self.$field));
                    })*
                    fields.encode(encoder)
                }
            }

            impl<Context> bincode::Decode<Context> for $name {
                fn decode<D: bincode::de::Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
                    let mut fields = Fields::decode(decoder)?;
                    let value = $name { $($field: take(&mut fields, Tag($tag))?,)* };
                    refuse_unknown(&fields).map(|()| value)
                }
            }

            bincode::impl_borrow_decode!($name);
        };
    };
}
pub(super) use tagged;

#[cfg(test)]
#[expect(unreachable_pub, dead_code, reason = "examples of the macro's output")]
mod tests {
    use holdfast_storage::codec::{decode, encode};

    tagged! { pub struct Older { 1 name: String, } }
    tagged! { pub struct Newer { 1 name: String, 2 count: u32, } }

    #[test]
    fn versions_read_each_other_until_a_new_field_is_set() {
        let older = Older { name: "a".into() };
        let newer = Newer { name: "a".into(), count: 0 };
        assert_eq!(decode("newer", &encode(&older)), Ok(newer.clone()));
        assert_eq!(decode("older", &encode(&newer)), Ok(older));
        let error = decode::<Older>("older", &encode(&Newer { count: 1, ..newer })).unwrap_err();
        assert!(error.why.contains("unknown tag 2; run the version that wrote it"), "{error}");
    }
}
