//! Moving from keepalived and MetalLB.

mod pages;
mod router;
mod routes;
mod trial;
