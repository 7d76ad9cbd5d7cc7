//! `oxikube dashboard`.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use dashboard::{Dashboard, Login, OneTimeCode, Tls};
use steps::say;

#[derive(clap::Args)]
#[command(after_help = "For a shared dashboard where each user signs in with their own token, run: oxikube up --dashboard")]
pub struct Options {
    /// Kubeconfig file [default: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<String>,
    /// Kubeconfig context [default: the current context]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// IP address to listen on; any but a loopback address needs TLS
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    address: IpAddr,
    /// Port to listen on; 0 picks a free one
    #[arg(long, default_value_t = 0)]
    port: u16,
    /// Serve HTTPS with this certificate chain
    #[arg(long, value_name = "FILE", requires = "tls_private_key_file")]
    tls_cert_file: Option<PathBuf>,
    /// Private key of --tls-cert-file
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    tls_private_key_file: Option<PathBuf>,
}

pub async fn run(options: Options) -> Result<()> {
    let tls = options.tls_cert_file.zip(options.tls_private_key_file).map(|(chain, key)| Tls::load(&chain, &key)).transpose()?;
    let flags = [("kubeconfig", options.kubeconfig), ("context", options.context)];
    let flags: Vec<_> = flags.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value?))).collect();
    let kubectl::Connection { client, server } =
        kubectl::Connection::open(&flags).await.context("cannot connect to the cluster; check --kubeconfig or $KUBECONFIG")?;
    let (tasks, (code, mut codes), namespace) = (base::Tasks::new(), OneTimeCode::generate(), client.default_namespace().to_owned());
    let dashboard = Dashboard { login: Login::Kubeconfig { client, code }, tls, server: server.clone(), namespace };
    let url = dashboard.start((options.address, options.port).into(), &tasks).await?;
    say!("Serving the dashboard for {server}. Press Ctrl-C to stop.\nOpen this login URL, which works once:");
    loop {
        // Browsers do not send the fragment, so the code stays out of logs.
        let code = codes.borrow_and_update().clone();
        say!("\n  {url}/#login={code}\n");
        tokio::select! {
            Ok(()) = codes.changed() => say!("A browser signed in. To sign in again, open:"),
            _ = daemon::signals::end() => return Ok(()),
            () = tasks.failed() => bail!("{}", tasks.failure()),
        }
    }
}
