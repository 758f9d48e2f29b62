//! MetalLB's rules for Services that share an address.

use std::collections::BTreeMap;

use crate::objects::Service;
use rendezvip_types::vip::Vip;

/// The Services that occupy each address.
#[derive(Default)]
pub(crate) struct Holders<'a>(BTreeMap<Vip, Vec<&'a Service>>);

impl<'a> Holders<'a> {
    pub(crate) fn add(&mut self, service: &'a Service, addresses: impl IntoIterator<Item = Vip>) {
        for vip in addresses {
            self.0.entry(vip).or_default().push(service);
        }
    }

    pub(crate) fn has(&self, vip: Vip) -> bool {
        self.0.contains_key(&vip)
    }

    pub(crate) fn of(&self, vip: Vip) -> impl Iterator<Item = &'a Service> {
        self.0.get(&vip).into_iter().flatten().copied()
    }

    /// The addresses of Services that have the same sharing key as this one.
    pub(crate) fn with_key_of(&self, service: &Service) -> Vec<Vip> {
        if service.sharing_key.is_none() {
            return Vec::new();
        }
        let has_key = |holder: &Service| holder.sharing_key == service.sharing_key;
        self.0.keys().copied().filter(|vip| self.of(*vip).any(has_key)).collect()
    }

    /// Checks that a Service may use an address beside its holders.
    pub(crate) fn admit(&self, service: &Service, vip: Vip) -> Result<(), String> {
        for holder in self.of(vip).filter(|holder| holder.name != service.name) {
            if let Some(obstacle) = obstacle(service, holder) {
                return Err(format!(
                    "{vip} is used by {}, and {obstacle}; request another address",
                    holder.name
                ));
            }
        }
        Ok(())
    }
}

fn obstacle(service: &Service, holder: &Service) -> Option<String> {
    if !holder.is_ours {
        return Some("that Service has another loadBalancerClass".to_owned());
    }
    if service.sharing_key.is_none() || service.sharing_key != holder.sharing_key {
        return Some("sharing needs the same allow-shared-ip annotation on both".to_owned());
    }
    if let Some(port) = service.ports.intersection(&holder.ports).next() {
        return Some(format!("both have port {port}"));
    }
    if (service.is_local || holder.is_local) && service.selector != holder.selector {
        return Some("sharing with traffic policy Local needs the same selector".to_owned());
    }
    None
}
