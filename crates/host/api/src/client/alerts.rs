//! The client's calls about alerts, events and log levels.

use super::{Client, Result, decode, encode, interpret};
use crate::{
    AlertList, AlertRule, AlertTest, CreateSilence, EventPage, EventQuery, LogLevels, Operation, PREFIX, SetLogLevel,
    Silence, UpdateAlertRule,
};

impl Client {
    /// The alerts, rules, silences and receivers.
    pub fn alerts(&self) -> Result<AlertList> {
        decode(&self.call_namespaces(Operation::ListAlerts, "", None)?)
    }

    /// Changes a rule.
    pub fn update_alert_rule(&self, name: &str, request: &UpdateAlertRule) -> Result<AlertRule> {
        decode(&self.call_namespaces(Operation::UpdateAlertRule, name, Some(&encode(request)))?)
    }

    /// Adds a silence.
    pub fn create_silence(&self, request: &CreateSilence) -> Result<Silence> {
        decode(&self.call_namespaces(Operation::CreateSilence, "", Some(&encode(request)))?)
    }

    /// Removes a silence.
    pub fn delete_silence(&self, id: u64) -> Result<()> {
        self.call_namespaces(Operation::DeleteSilence, &id.to_string(), None).map(drop)
    }

    /// Sends a test notification to the node's receivers.
    pub fn test_alerts(&self) -> Result<AlertTest> {
        decode(&self.call_namespaces(Operation::TestAlerts, "", Some(""))?)
    }

    /// The events of all reachable nodes.
    pub fn query_events(&self, query: &EventQuery) -> Result<EventPage> {
        decode(&self.call_namespaces(Operation::QueryEvents, "", Some(&encode(query)))?)
    }

    /// The log levels of all reachable nodes.
    pub fn log_levels(&self) -> Result<LogLevels> {
        decode(&self.call_namespaces(Operation::GetLogLevels, "", None)?)
    }

    /// Changes the log level.
    pub fn set_log_level(&self, request: &SetLogLevel) -> Result<LogLevels> {
        decode(&self.call_namespaces(Operation::SetLogLevel, "", Some(&encode(request)))?)
    }

    /// The body of a read as the node sends it, with any fields of a later release. `path` follows the API's prefix. With a query it
    /// is a POST.
    pub fn read_raw(&self, path: &str, query: Option<&str>) -> Result<String> {
        let method = if query.is_some() { "POST" } else { "GET" };
        interpret(self.transport.request(
            &self.address,
            method,
            &format!("{PREFIX}{path}"),
            query,
            self.read_timeout,
        )?)
    }
}
