//! Tells the program whether it is optimized. Tests and `make run` use a build that is many times slower.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_optimized = std::env::var("OPT_LEVEL").is_ok_and(|level| level != "0");
    let note = if is_optimized { "" } else { " (unoptimized)" };
    println!("cargo::rustc-env=TYR_BUILD_NOTE={note}");
}
