//! Asks before a deployment or a rollback has an effect that the user may not expect.

use std::io::{self, IsTerminal};

use model::engine_api::stack::StackResult;

use crate::exit::{CommandFailure, ExitReason};
use crate::output::note;
use crate::prompt;

/// Sends a request, and sends it again if the user confirms the questions in its response. The argument of `send` is the
/// member `Ask` of the request.
pub async fn send(
    stack: &str,
    is_confirmed: bool,
    mut send: impl AsyncFnMut(bool) -> anyhow::Result<StackResult>,
) -> anyhow::Result<StackResult> {
    let result = send(!is_confirmed).await?;
    result.questions.iter().for_each(|question| note(&format!("warning: {question}")));
    if is_confirmed || result.questions.is_empty() {
        return Ok(result);
    }
    if !io::stdin().is_terminal() {
        let text =
            format!("stack {stack} was not changed, because of these warnings. Confirm them with --yes");
        return Err(CommandFailure::new(ExitReason::Failed, text).into());
    }
    if !prompt::confirm()? {
        return Err(CommandFailure::new(ExitReason::Failed, format!("stack {stack} was not changed")).into());
    }
    send(false).await
}
