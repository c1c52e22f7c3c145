//! quorate on real components: etcd, Prometheus and Alertmanager as real processes on loopback.
//!
//! Does not install anything (`tests/run` does). `harness` starts and ends the processes; `parts`
//! holds the facts about them that everything else relies on.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]
#![expect(clippy::print_stderr, reason = "what a failed test kept on disk has to be found")]
#![expect(clippy::float_cmp, reason = "what counters hold are whole numbers")]

mod abandoned;
mod agents;
mod ahead;
mod answers;
mod approval;
mod backups;
mod blank;
mod breaker;
mod builtin;
mod by_hand;
mod chain;
mod checks;
mod children;
mod correlation;
mod crash;
mod degraded;
mod disks;
mod doctor;
mod drain_obstacles;
mod drains;
mod durable;
mod environments;
mod failures;
mod figures;
mod forced;
mod forgotten;
mod forks;
mod gitops;
mod harness;
mod healers;
mod hosts;
mod installed;
mod joins;
mod k3s;
mod kills;
mod kubeconfigs;
mod kubelets;
mod leaderless;
mod losses;
mod meanwhile;
mod members;
mod monitoring;
mod moved;
mod nodes;
mod notices;
mod notifications;
mod old_members;
mod others;
mod outages;
mod overtaken;
mod package;
mod partition;
mod parts;
mod pipeline;
mod planes;
mod power;
mod recovery;
mod refusals;
mod reload;
mod remote;
mod replacements;
mod restart;
mod returns;
mod roles;
mod scripts;
mod space;
mod stateful_sets;
mod static_pods;
mod stopped;
mod story;
mod survivors;
mod systemd;
mod targets;
#[path = "../support/seed.rs"]
mod test_seed;
mod unasked;
mod undecided;
mod unheard;
mod unstartable;
mod upgrades;
mod users;
mod vantages;
