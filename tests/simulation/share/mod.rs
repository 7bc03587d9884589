//! Share groups in the simulation.
