//! Shell. The pause container, which holds a pod's namespaces until it is killed.

fn main() {
    loop {
        std::thread::park();
    }
}
