//! `rendezvip lab` itself.

mod basics;
mod own;
mod page;
