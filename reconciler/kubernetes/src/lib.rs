//! Watches Kubernetes Services, and allocates their addresses.
