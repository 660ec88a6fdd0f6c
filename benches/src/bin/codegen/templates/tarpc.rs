//! The sample services over tarpc, with bincode on TCP. Each has its own port.

// {modules}
mod types;

#[tokio::main]
async fn main() -> std::io::Result<()> {
    // {servers}

    let mut answered = 0;
    // {calls}
    println!("answered={answered}");
    Ok(())
}
