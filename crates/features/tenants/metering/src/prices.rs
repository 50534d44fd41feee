//! What has a price, and in which unit.

use crate::{Money, Usage};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use strum::IntoStaticStr;

/// The month of monthly prices: a twelfth of a year, as cloud providers count it.
pub(crate) const MONTH_SECONDS: u64 = 730 * 3_600;
const GIB: u64 = 1 << 30;

/// Something that has a price.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Resource {
    /// Per million requests that were not refused.
    Requests,
    /// Per core-hour.
    Cpu,
    /// Per GiB from clients.
    BytesIn,
    /// Per GiB to clients.
    BytesOut,
    /// Per GiB between zones.
    BytesBetweenZones,
    /// Per GiB of replicas that is kept for 730 hours.
    Storage,
    /// Per node and month. Only advice uses it.
    Node,
}

impl Resource {
    /// Those that accounts are charged for.
    pub const METERED: [Resource; 6] = [
        Resource::Requests,
        Resource::Cpu,
        Resource::BytesIn,
        Resource::BytesOut,
        Resource::BytesBetweenZones,
        Resource::Storage,
    ];

    /// Its name in price sheets and reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// What one price pays for.
    #[must_use]
    pub fn unit(self) -> &'static str {
        match self {
            Resource::Requests => "million",
            Resource::Cpu => "core-hour",
            Resource::BytesIn | Resource::BytesOut | Resource::BytesBetweenZones => "GiB",
            Resource::Storage => "GiB-month",
            Resource::Node => "month",
        }
    }

    /// Its quantity in a record.
    pub(crate) fn quantity(self, usage: &Usage) -> u64 {
        match self {
            Resource::Requests => usage.requests.saturating_sub(usage.refused),
            Resource::Cpu => usage.cpu_ns,
            Resource::BytesIn => usage.bytes_in,
            Resource::BytesOut => usage.bytes_out,
            Resource::BytesBetweenZones => usage.bytes_between_zones,
            Resource::Storage => usage.storage_kib_seconds,
            Resource::Node => 0,
        }
    }

    /// The quantity that makes one [`unit`](Resource::unit).
    pub(crate) fn quantity_per_unit(self) -> u64 {
        match self {
            Resource::Requests => 1_000_000,
            Resource::Cpu => 3_600_000_000_000,
            Resource::BytesIn | Resource::BytesOut | Resource::BytesBetweenZones => GIB,
            Resource::Storage => GIB / 1024 * MONTH_SECONDS,
            Resource::Node => 1,
        }
    }
}

/// The price of one unit of each resource. A resource without a price is free.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PriceSheet(pub BTreeMap<Resource, Money>);

impl PriceSheet {
    /// The charge for a quantity, if the resource has a price.
    pub(crate) fn charge(&self, resource: Resource, quantity: u64) -> Option<Money> {
        Some(self.0.get(&resource)?.times(quantity, resource.quantity_per_unit()))
    }
}
