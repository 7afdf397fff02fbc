//! Assertions about time and throughput, which a slow or busy machine would fail.
//!
//! A test makes them with `assert_timing!`, and its own tier skips them. `also_timed!` adds a second
//! run to `make test-system`, which checks them. So does `make test-full-length`.

use std::cell::Cell;

use super::scale::is_full_length;

thread_local! {
    /// In a timed run, the number of its timed assertions so far.
    static CHECKED: Cell<Option<u32>> = const { Cell::new(None) };
}

/// Returns true if this run judges timing. Call it on the test's own thread.
pub fn is_timed() -> bool {
    CHECKED.set(CHECKED.get().map(|count| count + 1));
    CHECKED.get().is_some() || is_full_length()
}

pub fn run_timed(test: fn()) {
    CHECKED.set(Some(0));
    test();
    assert!(CHECKED.take() > Some(0), "the test has no timed assertion");
}

macro_rules! assert_timing {
    ($($assertion:tt)+) => {
        if $crate::harness::timing::is_timed() {
            assert!($($assertion)+);
        }
    };
}
pub(crate) use assert_timing;

macro_rules! also_timed {
    ($($test:ident),+ $(,)?) => {
        mod timed {
            mod system_tier {
                $(
                    #[test]
                    fn $test() {
                        $crate::harness::timing::run_timed(super::super::$test);
                    }
                )+
            }
        }
    };
}
pub(crate) use also_timed;
