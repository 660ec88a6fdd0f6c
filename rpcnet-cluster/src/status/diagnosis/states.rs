//! The lasting states of a process, which its own log reports too.

use rpcnet::workspace::{FullLimit, Holder};

use super::Problem;
use crate::status::{LostQuorum, ServerStatus, StalledQuorum, SurplusNodes};

impl LostQuorum {
    pub(crate) fn problem(self) -> Problem {
        let Self { visible, needed, total, has_fixed_size } = self;
        let fix = if has_fixed_size {
            "start more nodes with a running one among their seeds, or repair the network, as `rpcnet members` shows; correct \
             RPCNET_CLUSTER_SIZE if the cluster has become smaller"
        } else {
            "start the missing nodes or repair the network, as `rpcnet members` shows; if they cannot return at their addresses or \
             with their ids, stop all nodes, and then start them, preferably with RPCNET_CLUSTER_SIZE"
        };
        missing_quorum(&format!("{visible} of {total} nodes are reachable, and {needed} are needed"), fix)
    }
}

impl StalledQuorum {
    pub(crate) fn problem(self) -> Problem {
        if self.has_joined {
            missing_quorum(
                "it reaches enough nodes, but has not finished merging with them",
                "give the function of `reconcile` a deadline, and check with `rpcnet members` that all nodes see the same members",
            )
        } else {
            missing_quorum(
                "it has not joined a cluster that holds one",
                "check its seeds and the warnings about them in its log, and whether the nodes of `rpcnet members` have the quorum; \
                 with `QuorumRule::Tagged`, a node must have the tag",
            )
        }
    }
}

fn missing_quorum(cause: &str, fix: &str) -> Problem {
    let fix = format!(
        "{fix}; until then, there is no leader, and a `quorum_gate` rejects writes; by default, calls need no quorum"
    );
    Problem::warning("quorum_lost", format!("has no quorum: {cause}"), fix)
}

impl SurplusNodes {
    pub(crate) fn problem(self) -> Problem {
        let Self { visible, size } = self;
        Problem::warning(
            "surplus_nodes",
            format!(
                "reaches {visible} nodes, but the cluster size is {size}, so both sides of a partition could hold the quorum"
            ),
            "stop each node before its replacement starts, or raise RPCNET_CLUSTER_SIZE on all nodes to the most that run at once",
        )
    }
}

/// Returns the problems of the quorum and of the TLS files, which can exist while all calls succeed.
pub(in crate::status) fn node_problems(server: &ServerStatus) -> Vec<Problem> {
    let mut problems = Vec::from_iter(server.lost_quorum.map(LostQuorum::problem));
    problems.extend(server.stalled_quorum.map(StalledQuorum::problem));
    problems.extend(server.surplus_nodes.map(SurplusNodes::problem));
    problems.extend(server.tls_problems.iter().map(|(text, fix)| Problem::warning("tls_files", text, fix)));
    problems
}

pub(in crate::status) fn full_limit(FullLimit { setting, used, max, holder, .. }: &FullLimit) -> Problem {
    let holder = match holder {
        Some(Holder { caller, held, method: Some(method), .. }) => {
            format!("the largest holder is {caller} with {held}, mostly in {method}")
        }
        Some(Holder { caller, held, .. }) => format!("the largest holder is {caller} with {held}"),
        None => "its log names the largest holder".to_owned(),
    };

    let fix = if setting == "queued_calls_max" {
        "check the limit for which these calls wait"
    } else {
        "check that this caller ends its calls and streams, and what their handlers wait for; if the load is normal, add workers or \
         raise the limit"
    };
    Problem::warning("full_limit", format!("has filled `{setting}` with {used} of {max}; {holder}"), fix)
}

pub(super) fn certificate_problem(server: &ServerStatus) -> Option<Problem> {
    let seconds_left = server.certificate_seconds_left?;
    let is_overdue = server.is_renewal_overdue == Some(true);

    let fix = "replace the files of the certificate; the process reloads them without a restart";
    let expires_in = |time| {
        Problem::warning("certificate_expiry", format!("has a certificate that expires in {time}"), fix)
    };

    match seconds_left {
        ..0 => Some(Problem::error("certificate_expiry", "has an expired certificate", fix)),
        _ if !is_overdue => None,
        0..7_200 => Some(expires_in(format!("{} min", seconds_left / 60))),
        7_200.. => Some(expires_in(format!("{} h", seconds_left / 3_600))),
    }
}
