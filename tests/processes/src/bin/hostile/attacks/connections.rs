//! Attacks with connections that send little, nothing or garbage.

use std::{io, time::Duration};

use rpcnet::Limits;
use tokio::{io::AsyncWriteExt, net::TcpStream, time::Instant};

use super::{Attack, Target, attack, server_limits};
use crate::{
    frames,
    raw_connection::{AttackProgress, RawConnection, ReadMode},
    serve::CONNECTIONS_MAX,
};

/// The memory of a connection that sends little: its task, its timer and its first buffer of 4 KiB.
const CONNECTION_MEMORY_BYTES: usize = 16 << 10;

/// The number of connections that are opened at once without a hello.
const HALF_OPEN_CONNECTIONS: usize = 500;

/// The number of connections that send one byte per second.
const SLOW_CONNECTIONS: usize = 200;

/// The limit for the open files of the server. Some of these files are not connections.
const OPEN_FILES_MAX: u64 = 64;

/// The number of connections that are opened to exceed this limit.
const CONNECTION_ATTEMPTS: usize = 300;

/// The number of health checks at the same time.
const HEALTH_CHECKS: usize = 100;

/// The memory of an incomplete frame of 64 KiB, including the growth of its buffer.
const FRAME_MEMORY_BYTES: usize = 256 << 10;

pub(super) fn attacks() -> Vec<Attack> {
    // Longer than the handshake timeout, so that the server closes the connections during the attack.
    let duration = server_limits().handshake_timeout + Duration::from_millis(1500);
    vec![
        attack!("half-open", "connections", half_open)
            .with_memory_bound(2 * HALF_OPEN_CONNECTIONS * CONNECTION_MEMORY_BYTES, "twice 500 connections")
            .with_duration_min(duration),
        attack!("slow-hello", "connections", slow_hello)
            .with_memory_bound(SLOW_CONNECTIONS * CONNECTION_MEMORY_BYTES, "200 connections")
            .with_duration_min(duration),
        attack!("slow-frames", "connections", slow_frames)
            .with_memory_bound(
                SLOW_CONNECTIONS * (CONNECTION_MEMORY_BYTES + FRAME_MEMORY_BYTES),
                "200 connections with a frame each",
            )
            .with_duration_min(duration),
        attack!("idle-connections", "connections", idle_connections).with_memory_bound(
            2 * CONNECTIONS_MAX * CONNECTION_MEMORY_BYTES,
            "twice the maximum number of connections",
        ),
        attack!("silent-connections", "connections", silent_connections).with_memory_bound(
            2 * CONNECTIONS_MAX * CONNECTION_MEMORY_BYTES,
            "twice the maximum number of connections",
        ),
        attack!("health-checks", "connections", health_checks)
            .with_memory_bound(2 * HEALTH_CHECKS * CONNECTION_MEMORY_BYTES, "twice 100 connections"),
        attack!("garbage", "connections", garbage),
        attack!("out-of-files", "connections", out_of_files)
            .with_memory_bound(OPEN_FILES_MAX as usize * CONNECTION_MEMORY_BYTES, "64 connections")
            .with_open_files_max(OPEN_FILES_MAX),
    ]
}

/// Opens many connections. Ignores connections that fail.
async fn open_connections(target: &Target, count: usize) -> Vec<TcpStream> {
    let mut streams = Vec::new();
    for _ in 0..count {
        if let Ok(stream) = TcpStream::connect(target.addr).await {
            streams.push(stream);
        }
        if streams.len() % 10 == 0 {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
    streams
}

async fn half_open(target: Target) -> io::Result<AttackProgress> {
    let first_streams = open_connections(&target, HALF_OPEN_CONNECTIONS).await;
    tokio::time::sleep_until(target.deadline.min(Instant::now() + Limits::default().handshake_timeout)).await;
    let second_streams = open_connections(&target, HALF_OPEN_CONNECTIONS).await;
    tokio::time::sleep_until(target.deadline).await;
    let count = (first_streams.len() + second_streams.len()) as u64;
    Ok(AttackProgress { sent: count, connections: count })
}

async fn slow_hello(target: Target) -> io::Result<AttackProgress> {
    let mut streams = open_connections(&target, SLOW_CONNECTIONS).await;
    for byte in frames::HELLO {
        for stream in &mut streams {
            let _ = stream.write_all(&[byte]).await;
        }
        if !wait_one_second(&target).await {
            break;
        }
    }
    let count = streams.len() as u64;
    Ok(AttackProgress { sent: count, connections: count })
}

async fn slow_frames(target: Target) -> io::Result<AttackProgress> {
    let mut connections = Vec::new();
    for _ in 0..SLOW_CONNECTIONS {
        connections.push(RawConnection::connect(&target, ReadMode::All).await?);
    }
    let mut call = Vec::new();
    frames::put_call(&mut call, "Target/echo", 0, frames::call_id(1, 0), &[0; 60_000]);
    // Most of the frame is sent at once, so that the server must buffer it.
    let (start, rest) = call.split_at(50_000);
    for connection in &mut connections {
        connection.send(start, target.deadline).await?;
    }
    for byte in rest {
        for connection in &mut connections {
            let _ = connection.send(&[*byte], target.deadline).await;
        }
        if !wait_one_second(&target).await {
            break;
        }
    }
    let count = connections.len() as u64;
    Ok(AttackProgress { sent: count, connections: count })
}

/// Waits for one second. Returns `false` if the attack ends before.
async fn wait_one_second(target: &Target) -> bool {
    let next = Instant::now() + Duration::from_secs(1);
    tokio::time::sleep_until(next.min(target.deadline)).await;
    next < target.deadline
}

/// Opens more connections than the server allows, and never calls a method.
async fn idle_connections(target: Target) -> io::Result<AttackProgress> {
    let mut connections = Vec::new();
    while connections.len() < CONNECTIONS_MAX + 100 && Instant::now() < target.deadline {
        connections.push(RawConnection::connect(&target, ReadMode::Nothing).await?);
    }
    tokio::time::sleep_until(target.deadline).await;
    let count = connections.len() as u64;
    Ok(AttackProgress { sent: count, connections: count })
}

/// Opens more connections than the server allows, and sends nothing.
async fn silent_connections(target: Target) -> io::Result<AttackProgress> {
    let streams = open_connections(&target, CONNECTIONS_MAX + 100).await;
    tokio::time::sleep_until(target.deadline).await;
    let count = streams.len() as u64;
    Ok(AttackProgress { sent: count, connections: count })
}

/// Opens and closes many connections at once, like the health checks of load balancers.
async fn health_checks(target: Target) -> io::Result<AttackProgress> {
    let mut progress = AttackProgress::default();
    while Instant::now() < target.deadline {
        let count = open_connections(&target, HEALTH_CHECKS).await.len() as u64;
        progress = progress.combine(AttackProgress { sent: count, connections: count });
    }
    Ok(progress)
}

async fn garbage(target: Target) -> io::Result<AttackProgress> {
    let mut rng = fastrand::Rng::with_seed(7);
    let mut progress = AttackProgress::default();
    let mut bytes = vec![0; 10_000];
    while Instant::now() < target.deadline {
        rng.fill(&mut bytes);
        let mut without_hello = TcpStream::connect(target.addr).await?;
        let _ = without_hello.write_all(&bytes).await;
        let mut with_hello = RawConnection::connect(&target, ReadMode::All).await?;
        let _ = with_hello.send(&bytes, target.deadline).await;
        progress = progress.combine(AttackProgress { sent: 2, connections: 2 });
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(progress)
}

async fn out_of_files(target: Target) -> io::Result<AttackProgress> {
    let streams = open_connections(&target, CONNECTION_ATTEMPTS).await;
    tokio::time::sleep_until(target.deadline).await;
    let count = streams.len() as u64;
    Ok(AttackProgress { sent: count, connections: count })
}
