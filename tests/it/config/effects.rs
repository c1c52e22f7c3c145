//! Each setting is written in a configuration file, and its effect is seen from outside.

mod authentication;
mod doctor;
mod kubernetes;
mod limits;
mod members;
mod mock;
mod modelled;
mod monitoring;
mod power;
mod schedules;
