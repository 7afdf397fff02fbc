"""The parts of `loadtest/soak-fleet`."""
