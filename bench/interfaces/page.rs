//! Measures the status page in Chromium, through the W3C's `WebDriver` protocol.

use std::io;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use rendezvip_lab::namespace::failure;

use crate::meter::{self, Cost, HTTP, Outcome, Target};

const PORT: u16 = 9515;
/// How long the open page is watched. It asks for the history every 15 s.
const WATCHED_SECONDS: u32 = 5;

/// Returns the milliseconds since the navigation, once the verdict and the history are painted.
const WAIT_FOR_SCREEN: &str = "const done = arguments[0];
    const look = () => page.status && page.totals
        ? requestAnimationFrame(() => setTimeout(() => done(performance.now())))
        : setTimeout(look, 1);
    look();";

/// A browser on the node.
struct Browser<'a> {
    target: &'a Target<'a>,
    driver: Child,
    /// The path of the session's commands.
    session: String,
}

impl<'a> Browser<'a> {
    fn start(target: &'a Target<'a>) -> io::Result<Self> {
        let mut driver = Command::new("chromedriver");
        driver.arg(format!("--port={PORT}")).stdout(Stdio::null()).stderr(Stdio::null());
        driver.env("HOME", target.config.with_file_name("browser"));
        let driver = target.on_node(move || driver.spawn())?;
        let mut browser = Self { target, driver, session: "/session".to_owned() };
        let flags =
            ["--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking"];
        let wish =
            json!({"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": flags}}}});
        let reply = browser.call("POST", "", &wish)?;
        let id = reply["sessionId"].as_str().ok_or_else(|| io::Error::other(reply.to_string()))?;
        browser.session = format!("/session/{id}");
        Ok(browser)
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> io::Result<Value> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--noproxy", "*", "--request", method]);
        curl.args(["--retry", "5", "--retry-connrefused", "--json", &body.to_string()]);
        curl.arg(format!("http://127.0.0.1:{PORT}{}{path}", self.session));
        let output = self.target.on_node(move || curl.output())?;
        if !output.status.success() {
            return Err(failure(&output));
        }
        Ok(serde_json::from_slice::<Value>(&output.stdout)?["value"].take())
    }

    /// The time is the browser's own, and the CPU time mostly the daemon's.
    fn first_screen(&self) -> Outcome {
        self.call("POST", "/url", &json!({"url": "about:blank"}))?;
        let mut shown = Value::Null;
        let cost = self.target.measure(|| {
            self.call("POST", "/url", &json!({"url": format!("http://{HTTP}/")}))?;
            let script = json!({"script": WAIT_FOR_SCREEN, "args": []});
            shown = self.call("POST", "/execute/async", &script)?;
            Ok(0)
        })?;
        let millis = shown.as_f64().ok_or_else(|| io::Error::other(shown.to_string()))?;
        Ok(Cost { time: Duration::from_millis(1).mul_f64(millis), ..cost })
    }

    /// The daemon's CPU time for each second in which the page is open.
    fn open_page(&self) -> Outcome {
        let cost = self.target.measure(|| {
            thread::sleep(Duration::from_secs(WATCHED_SECONDS.into()));
            Ok(0)
        })?;
        Ok(Cost { time: Duration::ZERO, cpu: cost.cpu / WATCHED_SECONDS, ..cost })
    }
}

impl Drop for Browser<'_> {
    fn drop(&mut self) {
        let _ = self.call("DELETE", "", &json!({}));
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}

/// The costs of the first screen, and of a page that stays open.
pub(crate) fn measure(target: &Target<'_>, rounds: usize) -> [Outcome; 2] {
    match Browser::start(target) {
        Ok(browser) => [meter::median(rounds, || browser.first_screen()), browser.open_page()],
        Err(error) => [Err(error), Err(io::Error::other("the browser did not start"))],
    }
}
