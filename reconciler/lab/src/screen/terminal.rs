//! The terminal of the live page: its settings, its keys and its size.

use std::io::{self, Write as _};
use std::os::fd::AsFd as _;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::termios::{
    LocalFlags, SetArg, SpecialCharacterIndices, Termios, tcgetattr, tcsetattr,
};
use nix::unistd::read;

use super::LEAVE;

/// The milliseconds between two drawings of the page.
const FRAME: u16 = 200;

/// Switches to the alternate screen, its top left corner, and hides the cursor.
const ENTER: &str = "\x1b[?1049h\x1b[H\x1b[?25l";

/// Owns stdin and stdout until it is dropped. The command that entered the lab restores them after
/// a crash.
pub(crate) struct Terminal {
    before: Termios,
}

impl Terminal {
    pub(crate) fn open() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        // Keys arrive one at a time and without echo. Ctrl-C still ends the lab. Ctrl-Z is off:
        // nobody would restore the terminal for the shell.
        raw.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHO);
        raw.control_chars[SpecialCharacterIndices::VSUSP as usize] = 0;
        raw.control_chars[SpecialCharacterIndices::VMIN as usize] = 1;
        raw.control_chars[SpecialCharacterIndices::VTIME as usize] = 0;
        tcsetattr(io::stdin(), SetArg::TCSANOW, &raw)?;
        let terminal = Self { before };
        writeln!(io::stdout(), "{ENTER}creating the networks and starting the nodes ...")?;
        Ok(terminal)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The terminal may be closed, which is no error here.
        let _ = write!(io::stdout(), "{LEAVE}").and_then(|()| io::stdout().flush());
        let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, &self.before);
    }
}

/// The rows and columns that a page may use. The terminal's last column stays empty, because
/// clearing a line would erase it.
pub(crate) fn size() -> (usize, usize) {
    let size = terminal_size::terminal_size().filter(|(columns, rows)| columns.0 > 0 && rows.0 > 0);
    size.map_or((24, 79), |(columns, rows)| (rows.0.into(), usize::from(columns.0) - 1))
}

/// Draws a page over the last one. Clearing each line to its end avoids flicker.
pub(crate) fn draw(lines: &[String]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    write!(stdout, "\x1b[H{}\x1b[J", lines.join("\x1b[K\r\n"))?;
    stdout.flush()
}

/// The key that was pressed within a frame. A closed terminal counts as `q`.
pub(crate) fn key() -> io::Result<Option<u8>> {
    let stdin = io::stdin();
    let mut fds = [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)];
    if poll(&mut fds, PollTimeout::from(FRAME))? == 0 {
        return Ok(None);
    }
    // Bypasses `Stdin`, because `poll` does not see keys in its buffer.
    let mut byte = [0; 1];
    Ok(Some(if read(&stdin, &mut byte)? == 0 { b'q' } else { byte[0] }))
}
