"""The parts of `loadtest/soak/run`."""
