//! All tests of this store need a server.

mod cluster_tier;

use super::*;
