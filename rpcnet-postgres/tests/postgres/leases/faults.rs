//! Kills and pauses the processes that hold a lease, and checks that no stale write passes the fence.
//!
//! Triggers record each grant and each commit in the table `history`, so the check does not depend on what the processes report.

use std::{
    env, io,
    process::{self, Child, Command, Stdio},
    thread,
    time::Duration,
};

use rpcnet_cluster::lease::{Lease, Leases};
use rpcnet_postgres::{FenceError, PostgresLeases, fence, test_server::TestPostgres};
use rustix::process::{Pid, Signal, kill_process};
use sqlx::PgPool;
use tokio::time::{sleep, timeout};

use super::store::BEGIN_AT_EACH_LEVEL;

/// Makes the test below act as a candidate for the lease, in the database with this URL.
const CANDIDATE_VARIABLE: &str = "RPCNET_TEST_LEASE_CANDIDATE";
const TEST_NAME: &str = "leases::faults::no_stale_write_passes_the_fence";

const LEASE_DURATION: Duration = Duration::from_millis(300);
/// Generous, because the machine of a test can be overloaded.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(120);

const TABLES: &str = "
    CREATE TABLE history (id bigserial PRIMARY KEY, event text, token bigint);
    CREATE INDEX ON history (token);
    CREATE TABLE reports (token bigint);

    CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO history (event, token) VALUES (TG_ARGV[0], NEW.token);
        RETURN NULL;
    END $$;
    CREATE TRIGGER grants AFTER UPDATE OF token ON rpcnet.leases FOR EACH ROW EXECUTE FUNCTION record('grant');
    CREATE CONSTRAINT TRIGGER commits AFTER INSERT ON reports INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION record('commit');
";

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn no_stale_write_passes_the_fence() {
    if let Ok(url) = env::var(CANDIDATE_VARIABLE) {
        return compete(&url).await;
    }

    let mut postgres = TestPostgres::spawn();
    postgres.sql(&PostgresLeases::schema_sql());
    postgres.sql(TABLES);

    let faults_min = if env::var_os("RPCNET_LONG_TESTS").is_some() { 1_000 } else { 30 };
    let faults = inject_faults(&mut postgres, faults_min).await;

    let [grants, _] = count(&postgres, "grant");
    let [commits, stale_commits] = count(&postgres, "commit");
    let [refused, stale_refused] = count(&postgres, "refusal");
    let [_, stale_unfenced] = count(&postgres, "unfenced");
    println!(
        "{faults:?} grants={grants} commits={commits} stale_commits={stale_commits} stale_refused={stale_refused} \
         stale_without_fence={stale_unfenced}"
    );

    assert_eq!(stale_commits, 0);
    assert_eq!(refused, stale_refused, "the fence refuses only old tokens");
    assert!(grants > faults_min && commits > 0);
    assert!(stale_refused > 0 && stale_unfenced > 0, "the faults must cause stale writes");
}

/// Returns the number of events of a kind, and of those that came after the grant of a newer token.
fn count(postgres: &TestPostgres, event: &str) -> [u32; 2] {
    let counts = postgres.sql(&format!(
        "SELECT count(*), count(*) FILTER (WHERE token < latest)
         FROM (SELECT *, max(token) FILTER (WHERE event = 'grant') OVER (ORDER BY id) AS latest FROM history) AS events
         WHERE event = '{event}'"
    ));

    let (all, stale) = counts.split_once('|').unwrap();
    [all.parse().unwrap(), stale.parse().unwrap()]
}

#[derive(Debug, Default)]
struct Faults {
    kills: u32,
    pauses: u32,
    database_crashes: u32,
}

/// Kills or pauses each holder after its first write, until the next one has written.
async fn inject_faults(postgres: &mut TestPostgres, faults_min: u32) -> Faults {
    let url = postgres.url();
    let pool = PgPool::connect(&url).await.unwrap();
    let mut candidates: Vec<_> = (0..3).map(|_| Candidate::start(&url)).collect();

    let mut rng = fastrand::Rng::with_seed(1);
    let mut faults = Faults::default();
    let (mut token, mut pid) = next_writer(&pool, 0).await;

    for round in 0..faults_min {
        sleep(Duration::from_millis(rng.u64(..30))).await;
        let holder = candidates.iter_mut().find(|candidate| candidate.0.id() == pid).unwrap();

        if rng.u8(..3) == 0 {
            *holder = Candidate::start(&url);
            faults.kills += 1;
        } else {
            holder.signal(Signal::STOP);
            faults.pauses += 1;
        }

        if round % 100 == 10 {
            postgres.crash();
            postgres.start_again();
            faults.database_crashes += 1;
        }

        // The process can have acquired the lease again just before the fault.
        let disturbed = pid;
        while pid == disturbed {
            (token, pid) = next_writer(&pool, token).await;
        }
        holder.signal(Signal::CONT);
    }

    faults
}

/// Waits for a holder that has written with a token above `after`. Returns its token and its process id.
async fn next_writer(pool: &PgPool, after: i64) -> (i64, u32) {
    let sql = "SELECT token, holder FROM rpcnet.leases JOIN history USING (token) WHERE token > $1 AND event = 'commit'";
    let poll = async {
        loop {
            match sqlx::query_as::<_, (i64, String)>(sql).bind(after).fetch_optional(pool).await.unwrap() {
                Some((token, holder)) => return (token, holder.parse().unwrap()),
                None => sleep(Duration::from_millis(20)).await,
            }
        }
    };

    timeout(PROGRESS_TIMEOUT, poll).await.expect("another process takes over")
}

/// A process that competes for the lease. It is killed when it is dropped.
struct Candidate(Child);

impl Candidate {
    fn start(url: &str) -> Self {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", TEST_NAME, "--ignored", "--nocapture"]).env(CANDIDATE_VARIABLE, url);
        Self(command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap())
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The program of a candidate. It ends with its parent, which holds its standard input.
async fn compete(url: &str) {
    thread::spawn(|| {
        let _ = io::stdin().read_line(&mut String::new());
        process::exit(0);
    });

    let pool = PgPool::connect_lazy(url).unwrap();
    let store = loop {
        match PostgresLeases::from_pool(&pool).await {
            Ok(store) => break store,
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    };

    let leases = Leases::new(store).duration(LEASE_DURATION).holder(process::id().to_string());
    loop {
        // Like a blocking call, a separate task continues after its job was stopped.
        let _ = leases
            .run_while_held("report", |lease| tokio::spawn(write_while_held(pool.clone(), lease)))
            .await;
    }
}

async fn write_while_held(pool: PgPool, lease: Lease) {
    while lease.is_held() {
        // A pause during this work makes the check outdated.
        sleep(Duration::from_millis(fastrand::u64(..20))).await;

        record(&pool, "unfenced", &lease).await;
        if let Err(FenceError::Stale { .. }) = write(&pool, &lease).await {
            record(&pool, "refusal", &lease).await;
        }
    }
}

async fn write(pool: &PgPool, lease: &Lease) -> Result<(), FenceError> {
    let mut transaction = pool.begin_with(BEGIN_AT_EACH_LEVEL[fastrand::usize(..3)]).await?;

    let insert = sqlx::query("INSERT INTO reports VALUES ($1)").bind(lease.token().cast_signed());
    insert.execute(&mut *transaction).await?;
    fence(&mut transaction, lease).await?;

    // Some pauses begin between the fence and the commit.
    sleep(Duration::from_millis(fastrand::u64(..10))).await;
    Ok(transaction.commit().await?)
}

/// Adds an event to the history, unless the database is down.
async fn record(pool: &PgPool, event: &str, lease: &Lease) {
    let insert = sqlx::query("INSERT INTO history (event, token) VALUES ($1, $2)");
    let _ = insert.bind(event).bind(lease.token().cast_signed()).execute(pool).await;
}
