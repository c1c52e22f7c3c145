//! The documentation and the deployment files agree with the program.

mod deploy;
mod pages;
mod references;
