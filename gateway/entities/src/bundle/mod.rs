//! The configuration that a hub sends to its edge sites.
//!
//! A site must decide and charge each request as a node of the hub would, and must learn nothing
//! else. So its bundle has its teams and providers with everything that these refer to. The site stores
//! the bundle like entities of the admin API, and resolves it with the same code as any node.
//!
//! At the hub, `catalog` reads the configuration once for all sites, and `export` selects the bundle of
//! each. At a site, `import` stores and activates a bundle,
//! `validation` finds what it cannot apply, and `status` reports it. The result is the `BundleState`
//! of the entity index.

mod catalog;
mod export;
mod import;
mod status;
mod validation;

pub use export::SiteExporter;
pub use import::is_from_hub;

/// The names of the two `HubSettings` records of a bundle: general settings and prices.
const GENERAL_SETTINGS: &str = "general";
const PRICE_SETTINGS: &str = "prices";
