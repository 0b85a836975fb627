//! Replaces the macro with which age formats its error messages.
//!
//! The original generates the arguments of a message in the order of a hash map, so two builds of the same commit can have
//! different checksums. This macro keeps their order. It has no part in the encryption.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Expands `fl!(loader, "id", name = value, …)` to the text of the message.
#[proc_macro]
pub fn fl(input: TokenStream) -> TokenStream {
    let tokens: Vec<_> = input.into_iter().collect();
    let parts: Vec<_> =
        tokens.split(|token| matches!(token, TokenTree::Punct(sign) if *sign == ',')).collect();
    let [loader, id, arguments @ ..] = &parts[..] else {
        panic!("expected a loader and the ID of a message")
    };
    let entries = group(Delimiter::Bracket, arguments.iter().copied().flatten().map(map_entry));
    let call = group(Delimiter::Parenthesis, [copy(id), code(","), entries, code(".into()")]);
    TokenStream::from_iter([copy(loader), code(".get_args_concrete"), call])
}

/// Converts `name = value` to `("name", value.into()),`.
fn map_entry(argument: &TokenTree) -> TokenStream {
    let TokenTree::Group(expression) = argument else { panic!("the macros of age pass whole expressions") };
    let tokens: Vec<_> = expression.stream().into_iter().collect();
    let [name, _equals, value @ ..] = &tokens[..] else { panic!("expected `name = value`") };
    let pair = group(Delimiter::Parenthesis, [code(&format!("\"{name}\",")), copy(value), code(".into()")]);
    TokenStream::from_iter([pair, code(",")])
}

fn group(delimiter: Delimiter, content: impl IntoIterator<Item = TokenStream>) -> TokenStream {
    TokenTree::from(Group::new(delimiter, content.into_iter().collect())).into()
}

fn copy(tokens: &[TokenTree]) -> TokenStream {
    tokens.iter().cloned().collect()
}

fn code(text: &str) -> TokenStream {
    text.parse().expect("the text consists of valid tokens")
}
