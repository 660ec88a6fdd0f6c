//! The sample services without a framework: types and plain functions, called in one process.

// {modules}
mod types;

#[tokio::main]
async fn main() {
    let mut answered = 0;
    // {calls}
    println!("answered={answered}");
}
