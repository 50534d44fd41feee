//! `/cost`: metering, prices, bills, budgets, reports and advice.

mod advice;
pub mod inventory;

use crate::meter::find_namespace;
use api::{
    CostQuery, Error, ErrorCode, Operation, SetAmount, SetPrices, USAGE_RECORDS_MAX, UpdateMetering, UsageList,
    UsageQuery, parse_body,
};
use cluster::{AdminCommand, Feature, Layout, Refusal, Retention};
use host::admin::handlers::invalid;
use host::admin::{Request, RoutesWith, Scope};
use host::control::{commands, namespaces};
use host::layers::Layers;
use host::{Node, clock};
use metering::{Change, CostReport, CostSettings, Month, NAMESPACE, Period, Store, Usage, UsageRecord};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long the namespace keeps old revisions. Its journal changes several times a second, and only a running report reads the past.
const HISTORY_MS: u64 = 300_000;

/// The handlers' state.
#[derive(Clone)]
pub struct Costs {
    pub node: Arc<Node>,
    pub layers: Layers,
}

pub fn register(mut add: RoutesWith<'_, Costs>) {
    use Operation::{DeleteBill, DeleteBudget, DeletePrices, SetBill, SetBudget};
    add.json(Operation::GetCostSettings, async |costs, request| costs.settings(&request.scope()).await);
    add.json(Operation::UpdateMetering, async |costs, request| costs.update_metering(request.parse()?).await);
    add.json(Operation::QueryCost, async |costs, request| costs.report(&request.scope(), request.parse()?).await);
    add.json(Operation::QueryUsage, async |costs, request| costs.usage(&request.scope(), request.parse()?).await);
    add.json(Operation::QueryAdvice, async |costs, request| advice::list(&costs, &request, request.parse()?).await);
    for operation in [Operation::SetPrices, DeletePrices, SetBill, DeleteBill, SetBudget, DeleteBudget] {
        add.json(operation, async |costs, request| costs.change(&request).await);
    }
}

fn parse_change(operation: Operation, name: &str, body: &[u8]) -> Result<Change, Error> {
    let month = || name.parse::<Month>().map_err(invalid);
    let (change, currency) = match operation {
        Operation::SetPrices => {
            let SetPrices { sheet, currency } = parse_body(body)?;
            (Change::prices(month()?, Some(&sheet)), currency)
        }
        Operation::SetBill => {
            let SetAmount { amount, currency } = parse_body(body)?;
            (Change::bill(month()?, Some(&amount)), currency)
        }
        Operation::SetBudget => {
            let SetAmount { amount, currency } = parse_body(body)?;
            (Change::budget(name, Some(&amount)), currency)
        }
        Operation::DeletePrices => (Change::prices(month()?, None), None),
        Operation::DeleteBill => (Change::bill(month()?, None), None),
        Operation::DeleteBudget => (Change::budget(name, None), None),
        other => unreachable!("{other:?} changes no price, bill or budget"),
    };
    change.and_then(|change| change.in_currency(currency.as_deref())).map_err(failure)
}

impl Costs {
    async fn change(&self, Request { operation, name, body, .. }: &Request) -> Result<CostSettings, Error> {
        let change = parse_change(*operation, name, body)?;
        if *operation == Operation::SetBudget && namespaces::catch_up(&self.node).await.namespace(name).is_none() {
            return Err((&Refusal::NoNamespace(name.to_owned())).into());
        }
        self.store().await?.change(&change).await.map_err(failure)
    }

    /// `None` if the cluster has no namespace for the records.
    async fn find_store(&self) -> Result<Option<Store>, Error> {
        let find = || find_namespace(&self.node, &self.layers).map(|namespace| Store::new(namespace.keyspace()));
        if let Some(store) = find() {
            return Ok(Some(store));
        }
        let map = namespaces::catch_up_with_leader(&self.node).await?;
        let exists = map.namespace(NAMESPACE).is_some_and(|(_, record)| record.layout == Layout::Coordination);
        if !exists || !map.cluster_version.allows(Feature::Tenants) {
            return Ok(None);
        }
        let not_ready = || Error::new(ErrorCode::Unavailable, format!("namespace {NAMESPACE:?} is not ready"));
        commands::poll(self.node.config.timeouts.leader_wait, find).await.map(Some).ok_or_else(not_ready)
    }

    async fn store(&self) -> Result<Store, Error> {
        let off = || Error::new(ErrorCode::Conflict, "this cluster does not meter; start with `polder cost enable`");
        let store = self.find_store().await?.ok_or_else(off)?;
        store.settings().await.map_err(failure)?.map(|_| store).ok_or_else(off)
    }

    async fn settings(&self, scope: &Scope) -> Result<CostSettings, Error> {
        let Some(store) = self.find_store().await? else { return Ok(CostSettings::default()) };
        let mut settings = store.settings().await.map_err(failure)?.unwrap_or_default();
        settings.budgets.retain(|namespace, _| scope.has(namespace));
        // With its own share, the cluster's bill would tell a tenant what the others use.
        settings.bills.retain(|_, _| scope.is_cluster());
        Ok(settings)
    }

    async fn update_metering(&self, UpdateMetering { enabled }: UpdateMetering) -> Result<CostSettings, Error> {
        let store = match self.find_store().await? {
            Some(store) => store,
            None if enabled => self.create_store().await?,
            None => return Ok(CostSettings::default()),
        };
        if store.settings().await.map_err(failure)?.is_none() {
            if !enabled {
                return Ok(CostSettings::default());
            }
            self.prepare_namespace(&store).await?;
        }
        store.change(&Change::enabled(enabled)).await.map_err(failure)
    }

    /// Precedes the first settings, so a repeated request completes an interrupted one.
    async fn prepare_namespace(&self, store: &Store) -> Result<(), Error> {
        if store.has_foreign_keys().await.map_err(failure)? {
            let why = format!("metering needs the namespace {NAMESPACE:?}, which holds other data");
            return Err(Error::new(ErrorCode::NamespaceExists, why));
        }
        let retention = Retention { history_ms: Some(HISTORY_MS), ..Retention::default() };
        commands::run(&self.node, &AdminCommand::LimitKeyspace { name: NAMESPACE.to_owned(), retention }).await?;
        Ok(())
    }

    async fn create_store(&self) -> Result<Store, Error> {
        let map = self.node.shared.table().map.clone();
        if !map.cluster_version.allows(Feature::Tenants) {
            let why = "the cluster version is too low for metering; see `polder cluster upgrade`";
            return Err(Error::new(ErrorCode::UpgradeRequired, why));
        }
        if map.namespace(NAMESPACE).is_some_and(|(_, record)| record.layout != Layout::Coordination) {
            let why = format!("metering needs the namespace {NAMESPACE:?}, which exists with another layout");
            return Err(Error::new(ErrorCode::NamespaceExists, why));
        }
        let namespace = self.layers.open(NAMESPACE).await.map_err(failure)?;
        Ok(Store::new(namespace.keyspace()))
    }

    async fn report(&self, scope: &Scope, CostQuery { month, namespace }: CostQuery) -> Result<CostReport, Error> {
        namespace.iter().try_for_each(|name| scope.require(name))?;
        let month = month.unwrap_or_else(|| Month::of(clock::wall()));
        let map = self.node.shared.table().map.clone();
        let managed = scope.tenant().into_iter().flat_map(|tenant| &tenant.namespaces);
        let deletions =
            BTreeMap::from_iter(managed.map(|name| (name.clone(), map.deletions.last(name, &map.namespaces).time_ms)));
        let mut report = self.store().await?.report(month, &deletions).await.map_err(failure)?;
        if !scope.is_cluster() {
            report.retain_namespaces(|name| scope.has(name));
            report.bill = None;
        }
        if let Some(name) = namespace {
            report.retain_namespace(&name);
            if report.namespaces.is_empty() && map.namespace(&name).is_none() {
                return Err((&Refusal::NoNamespace(name)).into());
            }
        }
        Ok(report)
    }

    async fn usage(&self, scope: &Scope, query: UsageQuery) -> Result<UsageList, Error> {
        let UsageQuery { from_ms, until_ms, namespace } = query;
        namespace.iter().try_for_each(|name| scope.require(name))?;
        let map = self.node.shared.table().map.clone();
        let is_wanted = |name: &str| namespace.as_ref().is_none_or(|wanted| wanted == name);
        let from_ms = from_ms.unwrap_or_else(|| clock::wall().0.saturating_sub(Period::Day.ms()));
        let times_ms = Period::Hour.start_ms(from_ms)..until_ms.unwrap_or(u64::MAX);
        if times_ms.is_empty() {
            return Err(invalid("until_ms must be after from_ms".to_owned()));
        }
        let mut sums = BTreeMap::<_, Usage>::new();
        let add = |record: UsageRecord| {
            if sums.len() <= USAGE_RECORDS_MAX
                && is_wanted(&record.account.namespace)
                && scope.has_record(&map, &record.account.namespace, stdx::WallMs(record.start_ms))
            {
                *sums.entry((record.start_ms, record.account)).or_default() += record.usage;
            }
        };
        self.store().await?.read(Period::Hour, times_ms, add).await.map_err(failure)?;
        if sums.len() > USAGE_RECORDS_MAX {
            return Err(invalid(format!(
                "more than {USAGE_RECORDS_MAX} records match; ask for fewer hours or one namespace"
            )));
        }
        let is_unknown = |name: &String| sums.is_empty() && map.namespace(name).is_none();
        if let Some(name) = namespace.filter(is_unknown) {
            return Err((&Refusal::NoNamespace(name)).into());
        }
        let records = sums.into_iter().map(|((start_ms, account), usage)| UsageRecord { start_ms, account, usage });
        Ok(UsageList { records: records.collect() })
    }
}

fn failure(error: impl Into<metering::Error>) -> Error {
    use metering::Error::{Conflict, Invalid, Keyspace};
    let error = error.into();
    let code = match &error {
        Invalid(_) => ErrorCode::InvalidArgument,
        Conflict(_) | Keyspace(layer::Error::Refused(_) | layer::Error::Malformed(_)) => ErrorCode::Conflict,
        Keyspace(layer::Error::Unavailable(_) | layer::Error::Contended) => ErrorCode::Unavailable,
        Keyspace(layer::Error::DiskFull) => ErrorCode::DiskFull,
        Keyspace(layer::Error::OutcomeUnknown(_)) => ErrorCode::OutcomeUnknown,
    };
    Error::new(code, error.to_string())
}
