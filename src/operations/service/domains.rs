//! Claims, proves and removes domains.
