//! Entities of file and API together.

mod dangling;
mod file_hashes;
mod keys;
mod limits;
mod peers;
mod released_fields;
mod reload;
mod sources;
mod world;
mod write;

fn lines(problems: &[gateway_config::Problem]) -> String {
    Vec::from_iter(problems.iter().map(ToString::to_string)).join("\n")
}
