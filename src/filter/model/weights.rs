//! Pure. A model: one weight for each slot, for a logistic regression without a bias.
//!
//! Its bytes are `HFM1`, then the slots that have a weight, then a little-endian CRC-32 of all
//! that. Each slot is two LEB128 numbers: its distance from the one before, and its weight in
//! zigzag form. Weights are whole numbers, so that all nodes get the same sum.

use super::features::{Features, SLOTS};

const MAGIC: &[u8] = b"HFM1";
/// The stored number for a weight of 1.
const UNIT: f32 = 256.0;
/// Points for each unit of the logarithm of the odds.
const POINTS_PER_UNIT: f64 = 3.0;
/// Fewest and most points.
const POINTS: (f64, f64) = (-5.0, 10.0);
/// A message with fewer features gets these points at most. A real request to confirm an address reads like a false one.
const SHORT: (usize, f64) = (30, 5.0);
/// The name of its rule.
pub const RULE: &str = "HOLDFAST_LEARNED";

/// A model.
#[derive(Clone, PartialEq, Eq)]
pub struct Model(Box<[i16]>);

/// Bytes that are no model.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is damaged, or no model of this version")]
pub struct BadModel;

fn put(mut number: u32, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take(bytes: &mut &[u8]) -> Result<u32, BadModel> {
    let length = bytes.iter().take(3).position(|it| *it < 0x80).ok_or(BadModel)? + 1;
    let number = bytes[..length].iter().rev().fold(0, |number, it| number << 7 | u32::from(it & 0x7f));
    *bytes = &bytes[length..];
    Ok(number)
}

impl Default for Model {
    /// Returns the model that gives no points.
    fn default() -> Model {
        Model(vec![0; SLOTS].into())
    }
}

impl Model {
    /// Rounds the weight of each slot.
    pub fn of(weights: &[f32]) -> Model {
        assert_eq!(weights.len(), SLOTS);
        Model(weights.iter().map(|it| (it * UNIT).round() as i16).collect())
    }

    /// Returns the weight of each slot.
    pub fn weights(&self) -> Vec<f32> {
        self.0.iter().map(|it| f32::from(*it) / UNIT).collect()
    }

    /// Counts the slots that have a weight.
    pub fn size(&self) -> usize {
        self.0.iter().filter(|it| **it != 0).count()
    }

    /// Returns its points for a message.
    pub fn points(&self, features: &Features) -> f64 {
        let slots = features.slots();
        let sum: i64 = slots.iter().map(|slot| i64::from(self.0[*slot as usize])).sum();
        let odds = sum as f64 / f64::from(UNIT) / (slots.len().max(1) as f64).sqrt();
        (POINTS_PER_UNIT * odds).clamp(POINTS.0, if slots.len() < SHORT.0 { SHORT.1 } else { POINTS.1 })
    }

    /// Encodes it.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        let mut next = 0;
        for (slot, weight) in (0..).zip(&self.0).filter(|(_, weight)| **weight != 0) {
            put(slot - next, &mut bytes);
            put(u32::from((weight << 1 ^ weight >> 15) as u16), &mut bytes);
            next = slot + 1;
        }
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    /// Decodes it.
    ///
    /// # Errors
    /// Unless the bytes are a whole model.
    pub fn decode(bytes: &[u8]) -> Result<Model, BadModel> {
        let (content, crc) = bytes.split_last_chunk().ok_or(BadModel)?;
        let content = Some(content).filter(|it| crc32fast::hash(it) == u32::from_le_bytes(*crc));
        let mut rest = content.and_then(|it| it.strip_prefix(MAGIC)).ok_or(BadModel)?;
        let mut model = Model::default();
        let mut next = 0;
        while !rest.is_empty() {
            let slot = next + take(&mut rest)? as usize;
            let zigzag = u16::try_from(take(&mut rest)?).or(Err(BadModel))?;
            *model.0.get_mut(slot).ok_or(BadModel)? = (zigzag >> 1) as i16 ^ -((zigzag & 1) as i16);
            next = slot + 1;
        }
        Ok(model)
    }
}

#[test]
fn a_model_is_read_back_whole_or_not_at_all() {
    let mut weights = vec![0.0; SLOTS];
    weights[0] = -500.0;
    weights[1] = 0.5;
    weights[70_000] = -0.01;
    weights[SLOTS - 1] = 500.0;
    let model = Model::of(&weights);
    let bytes = model.encode();
    assert!(Model::decode(&bytes).is_ok_and(|it| it == model && it.size() == 4));
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert!(Model::decode(&damaged).is_err() && Model::decode(&bytes[..at]).is_err());
    }
}
