//! Shell. End-to-end tests on a real Kubernetes cluster. They drive kubectl and Helm as a user
//! would, and share no code with the operator.

mod harness;
mod scenarios;
