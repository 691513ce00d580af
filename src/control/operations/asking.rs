//! Asks several nodes, clusters or log stores at once.
//!
//! Each party that was asked is in the result, with its answer or the reason why it gave none.
//! An answer that cannot be decoded counts as none, never as an empty one.

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use holdfast_cluster::NoAnswer;
use holdfast_fleet::link::LinkError;
use serde::de::DeserializeOwned;

/// The reason why a party gave no answer. Callers decide on the variant and show the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Silence {
    /// Its time ran out.
    #[error("{0}")]
    Timeout(String),
    /// It was not reached, the connection ended, or it is known to be away.
    #[error("{0}")]
    Unreachable(String),
    /// This version cannot read its answer.
    #[error("{0}")]
    Undecodable(String),
    /// It answered with an error.
    #[error("{0}")]
    Refused(String),
}

impl From<NoAnswer> for Silence {
    fn from(why: NoAnswer) -> Silence {
        match why {
            NoAnswer::Timeout => Silence::Timeout("no answer in time".into()),
            NoAnswer::Unreachable => Silence::Unreachable("it was not reached".into()),
            NoAnswer::Refused => Silence::Refused("it refused the question".into()),
        }
    }
}

impl From<LinkError> for Silence {
    fn from(why: LinkError) -> Silence {
        let text = why.to_string();
        match why {
            LinkError::Timeout => Silence::Timeout(text),
            LinkError::Unreachable(_) => Silence::Unreachable(text),
            LinkError::Removed | LinkError::NoFleet(_) | LinkError::Refused(_) => Silence::Refused(text),
        }
    }
}

/// A question to one party, with its own timeout. It yields the JSON of a `Result<T, String>`.
pub(crate) type Pending<'a> = BoxFuture<'a, Result<Bytes, Silence>>;

/// The result of each party `P`, in the order of asking. No method yields the answers alone.
#[must_use]
pub struct Asked<P, T, E = Silence>(Vec<(P, Result<T, E>)>);

impl<P, T, E> Asked<P, T, E> {
    /// Returns the answers, and passes each party without one to `on_silent`.
    pub fn answers(self, mut on_silent: impl FnMut(P, E)) -> Vec<(P, T)> {
        let mut answers = Vec::new();
        for (party, result) in self.0 {
            match result {
                Ok(answer) => answers.push((party, answer)),
                Err(why) => on_silent(party, why),
            }
        }
        answers
    }
}

impl<P, T, E> IntoIterator for Asked<P, T, E> {
    type Item = (P, Result<T, E>);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<P, T, E> FromIterator<(P, Result<T, E>)> for Asked<P, T, E> {
    fn from_iter<I: IntoIterator<Item = (P, Result<T, E>)>>(results: I) -> Self {
        Asked(Vec::from_iter(results))
    }
}

/// Asks all `parties` at once, and waits for each one's answer or timeout.
pub(crate) async fn ask_all<'a, P, T: DeserializeOwned>(
    parties: Vec<P>,
    question: impl FnMut(&P) -> Pending<'a>,
) -> Asked<P, T> {
    let questions = Vec::from_iter(parties.iter().map(question));
    let results = wait_for_all(questions).await;
    parties.into_iter().zip(results.into_iter().map(decode)).collect()
}

/// Not generic, so that it is compiled once.
fn wait_for_all(questions: Vec<Pending<'_>>) -> BoxFuture<'_, Vec<Result<Bytes, Silence>>> {
    Box::pin(join_all(questions))
}

/// Reads the result of a [`Pending`].
pub(super) fn decode<T: DeserializeOwned>(result: Result<Bytes, Silence>) -> Result<T, Silence> {
    serde_json::from_slice::<Result<T, String>>(&result?).map_err(undecodable)?.map_err(Silence::Refused)
}

/// Leaves out the parser's words, which may quote another customer's data.
fn undecodable(_: serde_json::Error) -> Silence {
    Silence::Undecodable("it runs another version".into())
}

/// Encodes an answer as a [`Pending`] yields it.
pub(super) fn encode(answer: &serde_json::Value) -> Bytes {
    format!("{{\"Ok\":{answer}}}").into()
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn each_party_without_an_answer_is_named_with_its_reason() {
        let cases: Vec<(&str, Result<Bytes, Silence>)> = vec![
            ("answer", Ok(encode(&json!([7])))),
            ("timeout", Err(NoAnswer::Timeout.into())),
            ("timeout", Err(LinkError::Timeout.into())),
            ("unreachable", Err(NoAnswer::Unreachable.into())),
            ("unreachable", Err(LinkError::Unreachable("down".into()).into())),
            ("undecodable", Ok(encode(&json!({ "count": 7 })))),
            ("undecodable", Ok(encode(&json!(null)))),
            ("undecodable", Ok(r#"{"Ok":[7"#.into())),
            ("undecodable", Ok(Bytes::new())),
            ("refused", Ok(r#"{"Err":"busy"}"#.into())),
            ("refused", Err(NoAnswer::Refused.into())),
            ("refused", Err(LinkError::Removed.into())),
            ("answer", Ok(encode(&json!([])))),
        ];
        let asked: Asked<usize, Vec<u8>> =
            ask_all(Vec::from_iter(0..cases.len()), |at| Box::pin(ready(cases[*at].1.clone()))).await;
        let mut found = vec!["answer"; cases.len()];
        let answers = asked.answers(|at, why| {
            found[at] = match why {
                Silence::Timeout(_) => "timeout",
                Silence::Unreachable(_) => "unreachable",
                Silence::Undecodable(_) => "undecodable",
                Silence::Refused(_) => "refused",
            }
        });
        assert_eq!(found, Vec::from_iter(cases.iter().map(|it| it.0)));
        assert_eq!(answers, [(0, vec![7]), (12, vec![])]);
    }

    #[tokio::test(start_paused = true)]
    async fn parties_are_asked_at_once_and_keep_their_order() {
        let asked = ask_all::<u64, u64>(vec![3, 1, 2], |&seconds| {
            Box::pin(async move {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                Ok(encode(&json!(seconds)))
            })
        });
        let asked = tokio::time::timeout(Duration::from_secs(4), asked).await.unwrap();
        assert_eq!(Vec::from_iter(asked), [(3, Ok(3)), (1, Ok(1)), (2, Ok(2))]);
    }
}
