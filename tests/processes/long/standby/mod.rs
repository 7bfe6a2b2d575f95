//! Standbys and switchovers with real processes. The simulator checks their protocol with a crash at every step.

mod applications;
mod bank;
mod faults;
mod following;
mod manual;
mod mistakes;
mod policies;
mod scene;
mod switchovers;
mod unattended;
