//! Operators' spellings.
