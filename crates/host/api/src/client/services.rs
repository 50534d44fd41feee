//! The client's calls about the service registry.

use super::{Client, ClientError, Result, WRITE_TIMEOUT, decode, encode, interpret, upgrade_required};
use crate::query::encode_query;
use crate::{
    ChangedInstance, DeregisterInstance, ErrorCode, InstanceQuery, Operation, RegisterInstance, ServiceDetail,
    ServiceList, ServiceQuery, SetMaintenance,
};
use serde::Serialize;

impl Client {
    /// A page of services.
    pub fn services(&self, query: &ServiceQuery) -> Result<ServiceList> {
        decode(&self.read_registry(Operation::ListServices, "", query)?)
    }

    /// A service with a page of its instances.
    pub fn service(&self, name: &str, query: &InstanceQuery) -> Result<ServiceDetail> {
        decode(&self.read_registry(Operation::GetService, name, query)?)
    }

    /// Registers an instance.
    pub fn register_instance(&self, request: &RegisterInstance) -> Result<ChangedInstance> {
        decode(&self.call_namespaces(Operation::RegisterInstance, "", Some(&encode(request)))?)
    }

    /// Removes an instance.
    pub fn deregister_instance(&self, request: &DeregisterInstance) -> Result<ChangedInstance> {
        decode(&self.call_namespaces(Operation::DeregisterInstance, "", Some(&encode(request)))?)
    }

    /// Begins or ends the maintenance of an instance or a node.
    pub fn set_maintenance(&self, request: &SetMaintenance) -> Result<ChangedInstance> {
        decode(&self.call_namespaces(Operation::SetMaintenance, "", Some(&encode(request)))?)
    }

    /// A linearizable read waits for a leader, as a write does.
    fn read_registry(&self, operation: Operation, name: &str, query: &impl Serialize) -> Result<String> {
        let path = operation.spec().path_with(name) + &encode_query(query);
        match interpret(self.transport.request(&self.address, "GET", &path, None, WRITE_TIMEOUT)?) {
            Err(ClientError::Api(error)) if error.code == ErrorCode::UnknownRoute => Err(upgrade_required()),
            other => other,
        }
    }
}
