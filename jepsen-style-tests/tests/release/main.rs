//! The tests of real node processes that need a second build, or that measure.
