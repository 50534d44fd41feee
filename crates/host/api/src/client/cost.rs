//! The client's calls about metering and cost.

use super::{Client, Result, WRITE_TIMEOUT, decode, encode};
use crate::{
    AdviceList, AdviceQuery, CostQuery, CostReport, CostSettings, Month, Operation, SetAmount, SetPrices,
    UpdateMetering, UsageList, UsageQuery,
};
use serde::Serialize;

/// The calls about metering and cost.
#[derive(Clone, Copy, Debug)]
pub struct CostClient<'a>(pub(super) &'a Client);

impl CostClient<'_> {
    /// Whether the cluster meters, and its prices, bills and budgets.
    pub fn settings(&self) -> Result<CostSettings> {
        // A linearizable read waits for a leader, as a write does.
        decode(&self.0.clone().with_read_timeout(WRITE_TIMEOUT).call_namespaces(
            Operation::GetCostSettings,
            "",
            None,
        )?)
    }

    /// Turns metering on or off.
    pub fn set_metering(&self, enabled: bool) -> Result<CostSettings> {
        decode(&self.0.call_namespaces(Operation::UpdateMetering, "", Some(&encode(&UpdateMetering { enabled })))?)
    }

    /// Sets the price sheet that begins in a month, or removes it.
    pub fn set_prices(&self, month: Month, sheet: Option<&SetPrices>) -> Result<CostSettings> {
        self.set_or_delete([Operation::SetPrices, Operation::DeletePrices], &month.to_string(), sheet)
    }

    /// Sets a month's bill, or removes it.
    pub fn set_bill(&self, month: Month, amount: Option<&SetAmount>) -> Result<CostSettings> {
        self.set_or_delete([Operation::SetBill, Operation::DeleteBill], &month.to_string(), amount)
    }

    /// Sets a namespace's monthly budget, or removes it.
    pub fn set_budget(&self, namespace: &str, amount: Option<&SetAmount>) -> Result<CostSettings> {
        self.set_or_delete([Operation::SetBudget, Operation::DeleteBudget], namespace, amount)
    }

    /// A month's usage and cost.
    pub fn report(&self, query: &CostQuery) -> Result<CostReport> {
        decode(&self.0.call_namespaces(Operation::QueryCost, "", Some(&encode(query)))?)
    }

    /// Hourly records.
    pub fn usage(&self, query: &UsageQuery) -> Result<UsageList> {
        decode(&self.0.call_namespaces(Operation::QueryUsage, "", Some(&encode(query)))?)
    }

    /// Rightsizing advice.
    pub fn advice(&self, query: &AdviceQuery) -> Result<AdviceList> {
        decode(&self.0.call_namespaces(Operation::QueryAdvice, "", Some(&encode(query)))?)
    }

    fn set_or_delete(
        &self,
        [set, delete]: [Operation; 2],
        name: &str,
        body: Option<&impl Serialize>,
    ) -> Result<CostSettings> {
        decode(&self.0.call_namespaces(if body.is_some() { set } else { delete }, name, body.map(encode).as_deref())?)
    }
}
