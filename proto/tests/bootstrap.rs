//! The generated code is the one that the `.proto` files make.

use std::fs;
use std::path::Path;

/// Each file, and the generated one in `src/gen`.
const FILES: [[&str; 2]; 3] = [
    ["cluster/v1/cluster.proto", "tyr.cluster.v1.rs"],
    ["broker/v1/broker.proto", "tyr.broker.v1.rs"],
    ["site/v1/site.proto", "tyr.site.v1.rs"],
];

/// `UPDATE_EXPECT=1` writes the files anew.
#[test]
fn generated_code_is_that_of_the_proto_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for [proto, generated] in FILES {
        let folder = tempfile::tempdir().unwrap();
        let files = protox::compile([root.join(proto)], [root]).unwrap();
        tonic_prost_build::configure()
            .out_dir(folder.path())
            .bytes(".tyr.cluster.v1.Outcome.body")
            .bytes(".tyr.broker.v1")
            .compile_fds(files)
            .unwrap();
        let fresh = fs::read_to_string(folder.path().join(generated)).unwrap();
        let kept = root.join("src/gen").join(generated);
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            fs::write(&kept, &fresh).unwrap();
        }
        let present = fs::read_to_string(&kept).unwrap_or_default();
        assert!(
            present == fresh,
            "{generated} is stale: run UPDATE_EXPECT=1 cargo test --workspace --test bootstrap"
        );
    }
}
