//! Moving from keepalived and MetalLB.

mod firewall;
mod pages;
mod router;
mod routes;
mod trial;
