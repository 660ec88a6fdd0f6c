//! Generates the service of `shop.thrift`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    Ok(volo_build::Builder::thrift().add_service("shop.thrift").filename("shop.rs".into()).write()?)
}
