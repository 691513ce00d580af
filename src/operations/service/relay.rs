//! Sets and checks a domain's route.
