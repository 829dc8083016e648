//! A TCP proxy for simulating broken links.
//!
//! A cut link forwards nothing and closes nothing, like a network that drops every packet. Data
//! sent meanwhile arrives when the link is restored.

use std::{
    io::{self, ErrorKind, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc, Condvar, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

/// The interval between checks for shutdown.
const POLL: Duration = Duration::from_millis(20);
/// The share of packets that a lossy link drops.
const LOSS: f64 = 0.2;
/// When TCP sends a lost packet again. The connection ends if all of these are lost too.
const RESENT_AFTER_MS: [u64; 2] = [200, 400];

#[derive(Clone, Copy, Debug)]
enum State {
    Whole,
    Cut,
    Flapping { since: Instant, phase: Duration },
    Lossy,
    Slow(Duration),
    StallsAbove(usize),
    Brief { life: Duration, bytes_per_second: u32 },
}

impl State {
    fn holds_back(self, bytes: usize) -> bool {
        match self {
            Self::Whole | Self::Lossy | Self::Slow(_) | Self::Brief { .. } => false,
            Self::StallsAbove(most) => bytes > most,
            Self::Cut => true,
            Self::Flapping { since, phase } => {
                (since.elapsed().as_nanos() / phase.as_nanos()).is_multiple_of(2)
            }
        }
    }
}

/// See the module. Dropping it closes all its connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    target: SocketAddr,
    state: Mutex<State>,
    changed: Condvar,
    over: AtomicBool,
}

impl Proxy {
    /// A proxy in front of `target`, on its own port.
    ///
    /// # Panics
    /// If the system has no port left.
    pub fn before(target: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let address = listener.local_addr().expect("it is bound");
        listener.set_nonblocking(true).expect("the system allows it");
        let shared = Arc::new(Shared {
            target,
            state: Mutex::new(State::Whole),
            changed: Condvar::new(),
            over: AtomicBool::new(false),
        });
        let accepting = Arc::clone(&shared);
        thread::spawn(move || accepting.accept(&listener));
        Self { address, shared }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops forwarding.
    pub fn cut(&self) {
        self.set(State::Cut);
    }

    /// Is cut for `phase` and whole for as long, in turns.
    pub fn flap(&self, phase: Duration) {
        self.set(State::Flapping { since: Instant::now(), phase });
    }

    /// Acts as TCP does when packets are lost: data stalls, and now and then a connection ends.
    pub fn lose_packets(&self) {
        self.set(State::Lossy);
    }

    /// Delays all data by `delay` in each direction, and by up to twice that if it follows other data closely.
    pub fn slow(&self, delay: Duration) {
        self.set(State::Slow(delay));
    }

    /// Acts as TCP does on a path with a wrong MTU: a direction of a connection stalls at its first larger packet.
    pub fn stall_above(&self, bytes: usize) {
        self.set(State::StallsAbove(bytes));
    }

    /// Closes each connection when it is this old, as a gateway with a time limit does, and forwards at this rate.
    pub fn limit(&self, life: Duration, bytes_per_second: u32) {
        self.set(State::Brief { life, bytes_per_second });
    }

    /// Resumes forwarding.
    pub fn mend(&self) {
        self.set(State::Whole);
    }

    fn set(&self, state: State) {
        *self.shared.lock() = state;
        self.shared.changed.notify_all();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.over.store(true, Ordering::SeqCst);
        self.mend();
    }
}

impl Shared {
    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    /// Waits until a packet has crossed the link.
    fn pass(&self, bytes: usize) -> io::Result<()> {
        let mut state = self.lock();
        while state.holds_back(bytes) && !self.is_over() {
            state =
                self.changed.wait_timeout(state, POLL).unwrap_or_else(PoisonError::into_inner).0;
        }
        let link = *state;
        drop(state);
        if let State::Slow(delay) = link {
            thread::sleep(delay);
        }
        let is_lossy = matches!(link, State::Lossy);
        let mut waits = RESENT_AFTER_MS.into_iter();
        while is_lossy && rand::random_bool(LOSS) {
            thread::sleep(Duration::from_millis(waits.next().ok_or(ErrorKind::TimedOut)?));
        }
        Ok(())
    }

    fn accept(self: Arc<Self>, listener: &TcpListener) {
        while !self.is_over() {
            match listener.accept() {
                Ok((near, _)) => {
                    let shared = Arc::clone(&self);
                    thread::spawn(move || shared.connect(near));
                }
                Err(_) => thread::sleep(POLL),
            }
        }
    }

    fn connect(self: Arc<Self>, near: TcpStream) {
        let Ok(far) = self.pass(0).and_then(|()| TcpStream::connect(self.target)) else { return };
        let (Ok(near_too), Ok(far_too)) = (near.try_clone(), far.try_clone()) else { return };
        let back = Arc::clone(&self);
        thread::spawn(move || back.copy(far_too, near_too));
        self.copy(near, far);
    }

    fn copy(&self, from: TcpStream, to: TcpStream) {
        // Either end may be gone.
        let _ = self.copy_all(&from, &to);
        let _ = from.shutdown(Shutdown::Both);
        let _ = to.shutdown(Shutdown::Both);
    }

    fn copy_all(&self, mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        from.set_nonblocking(false)?;
        from.set_read_timeout(Some(POLL))?;
        to.set_nodelay(true)?;
        let (mut buffer, opened) = ([0; 64 << 10], Instant::now());
        while !self.is_over() {
            let state = *self.lock();
            if matches!(state, State::Brief { life, .. } if opened.elapsed() > life) {
                break;
            }
            match from.read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(length) => {
                    self.pass(length)?;
                    to.write_all(&buffer[..length])?;
                    if let State::Brief { bytes_per_second, .. } = state {
                        thread::sleep(Duration::from_secs(length as u64) / bytes_per_second);
                    }
                }
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
