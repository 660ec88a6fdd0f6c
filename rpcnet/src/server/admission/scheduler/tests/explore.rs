use super::model::*;
use fastrand::Rng;
fn q(mut v: Vec<f64>, s: f64) -> f64 { if v.is_empty() {return 0.0} v.sort_by(f64::total_cmp); v[((v.len()-1) as f64*s) as usize] }
fn stats(j:&[Job], from:f64, to:f64, c:usize, u:f64)->(f64,f64,f64,f64){
  let good:f64=j.iter().filter(|j| j.uses_pool&&j.latency.is_some_and(|l|(from..to).contains(&(j.at+l)))).map(|j|j.work).sum::<f64>()/(to-from)/c as f64;
  let p50=q(j.iter().filter(|j|(from..to).contains(&j.at)).filter_map(|j|j.latency).collect(),0.5)/u;
  let back=j.iter().filter(|j|j.at>=to&&j.latency.is_none_or(|l|l>j.work+6.0*u)).map(|j|j.at-to).fold(0.0,f64::max);
  let qs:Vec<_>=j.iter().filter(|j|j.caller==99).collect(); let quiet=qs.iter().filter(|j|j.latency.is_none()).count() as f64/qs.len().max(1) as f64;
  (good,p50,back,quiet)
}
#[test] fn a_overload(){
 for (u,t,len) in [(0.002,10.0,25.0),(0.05,10.0,60.0),(1.0,10.0,600.0),(5.0,60.0,3000.0)] { for c in [1,4,32] { if u<0.01&&c>1 {continue} for warm in [100.0,0.0] { print!("u={u:<5} c={c:<2} warm={warm:<3}"); for k in [1.2,2.0,10.0] { 
  let (mut g,mut p,mut b,mut qu)=(9f64,0f64,0f64,0f64);
  for seed in 0..(if c==32||u<0.01 {1} else {4}) { let r=&mut Rng::with_seed(seed); let mu=c as f64/u; let len=if c==32&&u>0.1 {len/3.0} else {len}; let n=if seed%2==1 {50} else {1};
   let jobs=arrivals(r,&[(0.5*mu,warm*u),(k*mu,len),(0.5*mu,(100.0*u).max(6.0))]).into_iter().map(|at|Job{caller:if r.f64()<0.01/k {99} else {r.u64(..n)},..Job::new(at,gamma(r,u),t)}).collect();
   let s=stats(&simulate(c,jobs),warm*u,warm*u+len,c,u); g=g.min(s.0);p=p.max(s.1);b=b.max(s.2);qu=qu.max(s.3);}
  print!(" | {:5.1}% p50={p:5.1}u back={b:5.1} q={:4.1}",g*100.0,qu*100.0);} println!();}}}
}
fn harm(name:&str,pool:usize,seeds:u64,f:impl Fn(&mut Rng)->Vec<Job>){ let (mut lost,mut w,mut n,mut held)=(0,0f64,0,0);
 for seed in 0..seeds { let j=simulate(pool,f(&mut Rng::with_seed(seed))); n+=j.len(); lost+=j.iter().filter(|j|j.latency.is_none()&&j.work<j.timeout).count(); held+=j.iter().filter(|j|j.waited>0.0).count(); w=j.iter().map(|j|j.waited).fold(w,f64::max);}
 println!("{name:32} calls={n} lost={lost} held={held} wait_max={w:.2}"); }
#[test] fn b_harm(){ const E:usize=1<<30;
 for (u,t) in [(0.05,10.0),(5.0,60.0)] { harm(&format!("70% u={u}"),4,4,|r|arrivals(r,&[(2.8/u,8000.0*u)]).into_iter().map(|at|Job::new(at,gamma(r,u),t)).collect()); }
 for n in [3.0,10.0,40.0] { harm(&format!("elastic exp n={n}"),E,40,|r|arrivals(r,&[(n/20.0,40000.0/n)]).into_iter().map(|at|Job::new(at,exponential(r,20.0).min(80.0),90.0)).collect()); 
   harm(&format!("elastic 2% n={n}"),E,20,|r|arrivals(r,&[(n/0.05,200.0/n)]).into_iter().map(|at|Job::new(at,gamma(r,0.05).min(0.095)*if r.f64()<0.02{100.0}else{1.0},10.0)).collect());
   for (u,f) in [(0.05,20.0),(0.2,20.0),(0.4,20.0),(1.0,4.0),(1.0,8.0)] { harm(&format!("step n={n} u={u} x{f}"),E,8,|r|arrivals(r,&[(n/u,100.0*u+40.0)]).into_iter().map(|at|Job::new(at,u*(0.9+0.2*r.f64())*if at>100.0*u{f}else{1.0},10.0)).collect()); }
   harm(&format!("step gamma n={n}"),E,8,|r|arrivals(r,&[(n/0.05,40.0)]).into_iter().map(|at|Job::new(at,gamma(r,0.05)*if at>5.0{20.0}else{1.0},10.0)).collect());
   for top in [1.0,3.0] {harm(&format!("gradual n={n} to {top}"),E,4,|r|arrivals(r,&[(n/0.05,50.0)]).into_iter().map(|at|Job::new(at,(0.9+0.2*r.f64())*(0.05+((at-5.0)/30.0).clamp(0.0,1.0)*top),10.0)).collect());}
 }
 for n in [500.0,700.0] {harm(&format!("burst {n}"),4,8,|r|arrivals(r,&[(20.0,20.0),(n*100.0,0.01),(20.0,20.0)]).into_iter().map(|at|Job::new(at,gamma(r,0.05),10.0)).collect());}
 harm("episode 2x 7s",4,8,|r|arrivals(r,&[(20.0,20.0),(160.0,7.0),(20.0,20.0)]).into_iter().map(|at|Job::new(at,gamma(r,0.05),10.0)).collect());
 for (u,t) in [(0.1,10.0),(2.0,10.0),(8.0,10.0),(5.0,60.0)] {harm(&format!("elastic burst u={u}"),E,4,|r|arrivals(r,&[(1.0/u,50.0*u),(400000.0,0.01),(1.0/u,20.0*u)]).into_iter().map(|at|Job::new(at,u*(0.9+0.2*r.f64()),t)).collect());}
 harm("polls",E,2,|r|arrivals(r,&[(2.0,50.0),(10000.0,1.0),(300.0,100.0)]).into_iter().map(|at|Job::new(at,if at<50.0{1.0}else{exponential(r,60.0).min(30.0)},60.0)).collect());
 harm("polls by deadline",E,2,|r|arrivals(r,&[(2.0,50.0),(10000.0,1.0),(300.0,100.0)]).into_iter().map(|at|Job::new(at,if at<50.0{0.1}else{exponential(r,60.0)},30.0)).collect());
 harm("polls ramp",E,2,|r|arrivals(r,&[(300.0,100.0)]).into_iter().map(|at|Job::new(at,exponential(r,60.0).min(30.0),60.0)).collect());
}
#[test] fn c_mixed(){ let u=0.05;
 let run=|name:&str,f:&dyn Fn(&mut Rng,f64)->Job,rate:f64|{ print!("{name:20}"); for seed in 0..4 { let r=&mut Rng::with_seed(seed); let jobs=arrivals(r,&[(rate/4.0,10.0),(rate,90.0),(rate/4.0,10.0)]).into_iter().map(|at|f(r,at)).collect(); let j=simulate(4,jobs); let j:Vec<_>=j.into_iter().filter(|j|j.uses_pool).collect(); let s=stats(&j,10.0,100.0,4,u); print!(" | {:5.1}% p50={:5.1}u back={:4.1}",s.0*100.0,s.1,s.2);} println!();};
 run("2 methods",&|r,at|Job{method:r.usize(..2),..Job::new(at,gamma(r,u),10.0)},160.0);
 run("4 methods",&|r,at|Job{method:r.usize(..4),..Job::new(at,gamma(r,u),10.0)},240.0);
 run("90% cheap",&|r,at|if r.f64()<0.9{Job{uses_pool:false,..Job::new(at,0.001,10.0)}}else{Job::new(at,gamma(r,u),10.0)},1600.0);
 run("exp",&|r,at|Job::new(at,exponential(r,u),10.0),160.0);
 run("2% x100",&|r,at|Job::new(at,gamma(r,u/3.0)*if r.f64()<0.02{100.0}else{1.0},10.0),160.0);
 run("slows 3x at 40",&|r,at|Job::new(at,gamma(r,u)*if (40.0..100.0).contains(&at){3.0}else{1.0},10.0),160.0);
 run("slows 10x at 10",&|r,at|Job::new(at,gamma(r,u)*if (10.0..100.0).contains(&at){10.0}else{1.0},10.0),60.0);
 run("5x faster at 40",&|r,at|Job::new(at,gamma(r,u)*if at<40.0{5.0}else{1.0},10.0),160.0);
}


#[test] fn d_trace(){ 
 for seed in 0..8 {let r=&mut Rng::with_seed(seed); let jobs:Vec<_>=arrivals(r,&[(20.0,20.0),(70000.0,0.01),(20.0,20.0)]).into_iter().map(|at|Job::new(at,gamma(r,0.05),10.0)).collect(); TRACE.set(false); let n=simulate(4,jobs.clone()).iter().filter(|j|j.latency.is_none()).count(); if n>0 {TRACE.set(true); println!("-- {n}"); simulate(4,jobs);} }
 println!("2m"); TRACE.set(true); let u=0.05; let r=&mut Rng::with_seed(1); let jobs=arrivals(r,&[(40.0,10.0),(160.0,90.0),(40.0,10.0)]).into_iter().map(|at|Job{method:r.usize(..2),..Job::new(at,gamma(r,u),10.0)}).filter(|j|j.at<45.0).collect(); simulate(4,jobs);}