//! Compiles the protocols into Rust.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = ["registration.proto", "csi.proto", "devices.proto", "dra.proto", "dra_health.proto", "podresources.proto"];
    tonic_prost_build::configure().build_transport(false).compile_fds(protox::compile(files, ["proto"])?)?;
    // Its package has the same name as that of dra_health.proto.
    let pods = std::path::Path::new(&std::env::var("OUT_DIR")?).join("pods");
    std::fs::create_dir_all(&pods)?;
    tonic_prost_build::configure().build_transport(false).out_dir(pods).compile_fds(protox::compile(["pods.proto"], ["proto"])?)?;
    Ok(())
}
