//! Compiles the protocols into Rust.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = ["registration.proto", "csi.proto", "devices.proto", "dra.proto", "dra_health.proto", "podresources.proto"];
    tonic_prost_build::configure().build_transport(false).compile_fds(protox::compile(files, ["proto"])?)?;
    Ok(())
}
