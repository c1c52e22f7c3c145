//! Starts the real servers, including quorate.

pub(super) mod alertmanager;
pub(super) mod certs;
pub(super) mod control_planes;
pub(super) mod etcd;
pub(super) mod kubernetes;
pub(super) mod pods;
pub(super) mod power_controllers;
pub(super) mod prometheus;
pub(super) mod quorate;
pub(super) mod s3;
pub(crate) mod stock_monitoring;
pub(super) mod workers;
