//! A unit test of a service.

use std::time::Duration;

use rpcnet_app::prelude::*;

#[rpc_trait]
trait Printer {
    #[rpc(timeout = "2s")]
    async fn print(&self, page: u32) -> rpcnet::Result<String>;
}

struct PrinterService;

impl Printer for PrinterService {
    async fn print(&self, page: u32) -> rpcnet::Result<String> {
        match page {
            0 => panic!("invalid page: 0"),
            99 => tokio::time::sleep(Duration::from_secs(3600)).await,
            _ => {}
        }
        Ok(format!("page {page}"))
    }
}

#[tokio::test(start_paused = true)]
async fn the_printer_reports_its_errors() {
    let printer = PrinterClient::in_process(PrinterService);
    assert_eq!(printer.print(1).await.unwrap(), "page 1");

    // A panic fails only this call.
    let error = printer.print(0).await.unwrap_err();
    assert_eq!(error.reason(), Some(rpcnet::Reason::Panicked));

    // The timeout of the method is 2 s. With the paused clock, this takes no real time.
    let error = printer.print(99).await.unwrap_err();
    assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error}");
}
