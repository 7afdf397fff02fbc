//! The wire format of the demand for fair limits. Amounts are estimates, so they travel as `f32`.

use policy::{DemandReport, MAX_TENANTS, ScopeKind, Tenant, TenantDemand};
use proto::v1 as wire;

use super::{FrameError, at_most};

pub(super) fn report_to(report: &DemandReport) -> wire::DemandReport {
    let tenants = report
        .tenants
        .iter()
        .map(|(tenant, demand)| wire::TenantDemand {
            name: tenant.name.to_string(),
            is_key: tenant.kind == ScopeKind::VirtualKey,
            weight: demand.weight,
            demand: demand.demand as f32,
            used: demand.used as f32,
            largest_request: demand.largest_request as f32,
            is_backlogged: demand.is_backlogged,
        });
    wire::DemandReport {
        counter: report.counter.to_string(),
        tenants: tenants.collect(),
    }
}

pub(super) fn report_from(report: wire::DemandReport) -> Result<DemandReport, FrameError> {
    let tenants = at_most(report.tenants, MAX_TENANTS, "tenants")?;
    Ok(DemandReport {
        counter: report.counter.into(),
        tenants: tenants
            .into_iter()
            .map(tenant_from)
            .collect::<Result<_, _>>()?,
    })
}

fn tenant_from(tenant: wire::TenantDemand) -> Result<(Tenant, TenantDemand), FrameError> {
    let demand = TenantDemand {
        weight: tenant.weight,
        demand: amount_from(tenant.demand)?,
        used: amount_from(tenant.used)?,
        largest_request: amount_from(tenant.largest_request)?,
        is_backlogged: tenant.is_backlogged,
    };
    let kind = if tenant.is_key {
        ScopeKind::VirtualKey
    } else {
        ScopeKind::Team
    };
    let name = tenant.name.into();
    Ok((Tenant { kind, name }, demand))
}

fn amount_from(amount: f32) -> Result<f64, FrameError> {
    if amount.is_finite() && amount >= 0.0 {
        Ok(amount.into())
    } else {
        Err(FrameError::Range("demand"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(demand: f32, tenants: usize) -> wire::DemandReport {
        let tenant = |index: usize| wire::TenantDemand {
            name: "chat".into(),
            is_key: index == 0,
            weight: 3,
            demand,
            used: 2.0,
            largest_request: 1.0,
            is_backlogged: true,
        };
        wire::DemandReport {
            counter: "counter".into(),
            tenants: (0..tenants).map(tenant).collect(),
        }
    }

    #[test]
    fn a_report_reads_back() {
        let sent = report(7.5, 2);
        assert_eq!(report_to(&report_from(sent.clone()).unwrap()), sent);
    }

    #[test]
    fn impossible_reports_are_refused() {
        for demand in [f32::NAN, f32::INFINITY, -1.0] {
            assert!(report_from(report(demand, 1)).is_err());
        }
        assert!(report_from(report(1.0, MAX_TENANTS + 1)).is_err());
    }
}
