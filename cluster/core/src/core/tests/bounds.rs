//! Each size limit that can affect a decision is reported when it is reached.

use super::trust::{change, row};
use super::*;
use crate::bound::{Bound, COUNTER_BYTES};
use crate::core::ClaimInput;
use crate::lease::LeaseInput;
use crate::lease_message::LedgerUpdate;
use crate::message::{ClaimUpdate, RequestClaim};

fn reach(bound: Bound, bench: &mut Bench) {
    match bound {
        Bound::Claims => {
            bench.link(1, origin(2, 20));
            let added = (1..=65_536).map(|stamp| RequestClaim {
                stamp,
                amounts: vec![(COUNTER.into(), 1)],
            });
            bench.frame(
                1,
                Frame::Claims(ClaimUpdate {
                    added: added.collect(),
                    ..ClaimUpdate::default()
                }),
            );
            bench.tell(Input::Claim(ClaimInput::Flush));
        }
        Bound::CounterName => {
            let id: CounterId = format!("user/{}/requests/1m/sliding", "u".repeat(COUNTER_BYTES))
                .parse()
                .unwrap();
            let counter = bench.table.counter(&id);
            bench.core.counter_sync.set_own(
                &counter,
                0,
                crate::cell::Amounts::default(),
                Timestamp::NEVER,
            );
        }
        Bound::Events => drop(bench.order(Command::ReportBound(bound))),
        Bound::Leases => {
            let update = LedgerUpdate {
                is_truncated: true,
                ..LedgerUpdate::default()
            };
            bench.tell(Input::Lease(LeaseInput::Ledger(Ok(update))));
        }
        Bound::Nodes => {
            let rows = (2..1_027).map(|node| row(origin(node, 20)));
            bench.tell(Input::Store(StoreReply::ReadHeartbeats(Ok(rows.collect()))));
        }
        Bound::Outcomes => {
            let outcomes = (0..256).map(|region| Outcome {
                scope: region.to_string(),
                ..outcome(1, WALL)
            });
            bench.tell(Input::Store(StoreReply::LoadOutcomes(Ok(
                outcomes.collect()
            ))));
        }
        Bound::Revocations => {
            for key in 0..65_536 {
                bench.order(Command::Revoke {
                    hash: format!("{key:064x}"),
                    change: change(),
                });
            }
        }
    }
}

#[test]
fn a_reached_bound_is_named() {
    use Bound::{Claims, CounterName, Events, Leases, Nodes, Outcomes, Revocations};
    for bound in [
        Claims,
        CounterName,
        Events,
        Leases,
        Nodes,
        Outcomes,
        Revocations,
    ] {
        let mut bench = Bench::serving();
        bench.core.local.config.caps = crate::message::CAPABILITIES;
        assert_eq!(bench.core.view(bench.now()).degraded, []);
        reach(bound, &mut bench);
        let degraded = bench.core.view(bench.now()).degraded;
        assert_eq!(
            degraded,
            [DegradedReason::BoundReached {
                bounds: vec![bound]
            }]
        );
    }
}
