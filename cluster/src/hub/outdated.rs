//! Refuses sites that run a version before 0.5.
//!
//! Such a site cannot read all fields of a bundle. Only its reports name its version, so the hub
//! remembers the installation and refuses its other calls too. The site treats the refusal like an
//! unreachable hub: it serves offline, and keeps its records until it is upgraded.

use tonic::Status;

use super::Hub;
use crate::Origin;

/// The major and minor version of the oldest sites that are served.
const OLDEST_VERSION: [u64; 2] = [0, 5];

/// The maximum number of outdated installations that are remembered. The reports of further ones
/// are still refused.
const MAX_OUTDATED: usize = 10_000;

impl Hub {
    /// Records the version in a report, and refuses the report if that version is too old.
    pub(super) fn check_version(
        &self,
        site: &str,
        origin: Origin,
        version: &str,
    ) -> Result<(), Status> {
        let outdated = &mut self.callers().outdated;
        if !is_outdated(version) {
            outdated.remove(&origin);
            return Ok(());
        }
        if outdated.len() < MAX_OUTDATED && outdated.insert(origin) {
            tracing::warn!(
                site,
                version,
                "refused a site: upgrade it to version 0.5 first"
            );
        }
        Err(refusal())
    }

    /// Refuses an installation (one disk of a site) whose last report named a version of Tyr that is too old.
    pub(super) fn refuse_outdated(&self, origin: Origin) -> Result<(), Status> {
        if self.callers().outdated.contains(&origin) {
            return Err(refusal());
        }
        Ok(())
    }
}

pub(super) fn refusal() -> Status {
    Status::failed_precondition(
        "the hub serves no site before version 0.5: upgrade this site to 0.5 first",
    )
}

fn is_outdated(version: &str) -> bool {
    let mut numbers = version.split('.').map(str::parse::<u64>);
    matches!((numbers.next(), numbers.next()), (Some(Ok(major)), Some(Ok(minor))) if [major, minor] < OLDEST_VERSION)
}

#[cfg(test)]
mod tests {
    #[test]
    fn versions_are_compared_by_their_numbers() {
        for (version, is_outdated) in [
            ("0.3.0", true),
            ("0.4.12", true),
            ("0.5.0", false),
            ("0.10.0", false),
            ("1.0.0", false),
        ] {
            assert_eq!(super::is_outdated(version), is_outdated, "{version}");
        }
    }
}
