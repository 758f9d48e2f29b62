//! Moving from keepalived and MetalLB.

mod pages;
mod routes;
mod trial;
