//! Runs the components that the arguments name, or all of them.

//> {{if member}}
//> use {{library}} as services;
//>
//> {{end}}
use rpcnet_app::prelude::*;

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let components = Vec::from_iter(std::env::args().skip(1));
    if components.iter().any(|name| name.starts_with('-')) {
        return Err("pass the names of components, such as `payment`, or none to run all".into());
    }

    let settings = App::from_env()?.components(&components);
    let mut app = services::wire(settings).await?;

    // With HTTPS, the first steps need the certificates and the token that the README names.
    if components.is_empty()
        && let Some(url) =
            app.http().url().filter(|url| url.starts_with("http:")).map(str::to_owned)
    {
        app = app.task(print_first_steps(url));
    }
    app.run().await?;
    Ok(())
}

async fn print_first_steps(url: String) {
    let headers = "-H 'Content-Type: application/json' -H 'Idempotency-Key: order-1'";

    println!("\nThe live page: {url}\nPlace an order. A retry gets the same receipt:");
    println!(r#"  curl {url}api/Orders/place {headers} -d '{{"item": "lamp"}}'"#);
}
