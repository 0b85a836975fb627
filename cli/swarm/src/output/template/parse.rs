//! Parser for templates: converts tokens to a tree, and reports all errors that do not depend on the data.

use model::limits::TEMPLATE_DEPTH_MAX;

use super::lex::{OutputTemplateToken, TokenKind};
use super::{OutputTemplateError, functions, parse_error};

#[derive(Debug)]
pub enum OutputTemplateNode {
    Text(String),
    Print(Pipeline),
    If { pipe: Pipeline, then: Vec<OutputTemplateNode>, otherwise: Vec<OutputTemplateNode> },
    With { pipe: Pipeline, then: Vec<OutputTemplateNode>, otherwise: Vec<OutputTemplateNode> },
    Range { pipe: Pipeline, body: Vec<OutputTemplateNode>, otherwise: Vec<OutputTemplateNode> },
    Break,
    Continue,
}

/// A pipeline, such as `$a, $b := first | second | third`.
#[derive(Debug)]
pub struct Pipeline {
    pub variables: Vec<String>,
    pub declares: bool,
    pub commands: Vec<PipelineCommand>,
    pub place: TemplateSpan,
}

/// One stage of a pipeline: a value, or a function with its arguments.
#[derive(Debug)]
pub struct PipelineCommand {
    pub arguments: Vec<OutputTemplateTerm>,
    pub place: TemplateSpan,
}

/// Position of an expression in the source, in bytes, for error messages.
#[derive(Clone, Copy, Debug)]
pub struct TemplateSpan {
    pub start: usize,
    pub end: usize,
    /// Byte whose line and column appear in error messages. As in Go, this is the position of `.B` for the expression
    /// `.A.B`.
    pub at: usize,
}

#[derive(Debug)]
pub struct OutputTemplateTerm {
    pub kind: TermKind,
    pub place: TemplateSpan,
}

#[derive(Debug)]
pub enum TermKind {
    Dot,
    Nil,
    Bool(bool),
    Int(i128),
    Float(f64),
    String(String),
    Function(String),
    Field(Vec<String>),
    Variable(String, Vec<String>),
    Pipe(Box<Pipeline>),
    /// Fields of the result of a pipeline, such as `(pipe).A.B`.
    Chain(Box<Pipeline>, Vec<String>),
}

pub fn parse(
    source: &str,
    tokens: Vec<OutputTemplateToken>,
) -> Result<Vec<OutputTemplateNode>, OutputTemplateError> {
    let mut parser = Parser { source, tokens, next: 0, depth: 0, ranges: 0, variables: vec!["$".into()] };
    let (nodes, end) = parser.list()?;
    match end {
        ListEnd::Source => Ok(nodes),
        ListEnd::End(at) => parser.fail(at, "unexpected {{end}}"),
        ListEnd::Else(at) => parser.fail(at, "unexpected {{else}}"),
    }
}

struct Parser<'s> {
    source: &'s str,
    tokens: Vec<OutputTemplateToken>,
    next: usize,
    depth: usize,
    ranges: usize,
    /// Names of the variables in scope.
    variables: Vec<String>,
}

/// What ended a list of template nodes: the end of the template, `{{end}}` or `{{else`. The parser has already consumed
/// this token.
enum ListEnd {
    Source,
    End(usize),
    Else(usize),
}

#[derive(Clone, Copy, PartialEq)]
enum Block {
    If,
    With,
    Range,
}

impl Block {
    fn word(self) -> &'static str {
        match self {
            Self::If => "if",
            Self::With => "with",
            Self::Range => "range",
        }
    }
}

type Parsed<T> = Result<T, OutputTemplateError>;

impl Parser<'_> {
    fn fail<T>(&self, at: usize, what: impl std::fmt::Display) -> Parsed<T> {
        Err(parse_error(self.source, at, what))
    }

    fn peek(&self) -> &OutputTemplateToken {
        // The last token is always `End`, and reading past it returns `End` again.
        &self.tokens[self.next.min(self.tokens.len() - 1)]
    }

    fn take(&mut self) -> OutputTemplateToken {
        let token = self.peek().clone();
        self.next += 1;
        token
    }

    fn token_text(&self, token: &OutputTemplateToken) -> String {
        match &token.kind {
            TokenKind::End => "EOF".into(),
            _ => format!("{:?}", self.source.get(token.at..token.end).unwrap_or_default().trim()),
        }
    }

    fn unexpected<T>(&self, token: &OutputTemplateToken, context: &str) -> Parsed<T> {
        match token.kind {
            TokenKind::Close => self.fail(token.at, format!("unexpected \"}}}}\" in {context}")),
            _ => self.fail(token.at, format!("unexpected {} in {context}", self.token_text(token))),
        }
    }

    fn nested<T>(&mut self, what: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.depth == TEMPLATE_DEPTH_MAX {
            let at = self.peek().at;
            return self.fail(at, format!("nested deeper than {TEMPLATE_DEPTH_MAX}"));
        }
        self.depth += 1;
        let result = what(self);
        self.depth -= 1;
        result
    }

    fn list(&mut self) -> Parsed<(Vec<OutputTemplateNode>, ListEnd)> {
        let mut nodes = Vec::new();
        loop {
            let token = self.take();
            match token.kind {
                TokenKind::Text(text) => nodes.push(OutputTemplateNode::Text(text)),
                TokenKind::End => return Ok((nodes, ListEnd::Source)),
                _ => match self.action()? {
                    ParsedAction::Node(node) => nodes.push(node),
                    ParsedAction::Ends(end) => return Ok((nodes, end)),
                },
            }
        }
    }

    /// Parses one action. The parser has already consumed its `{{`.
    fn action(&mut self) -> Parsed<ParsedAction> {
        let first = self.peek().clone();
        let word = match &first.kind {
            TokenKind::Word(word) => word.as_str(),
            _ => "",
        };
        let block = match word {
            "if" => Some(Block::If),
            "with" => Some(Block::With),
            "range" => Some(Block::Range),
            _ => None,
        };
        if let Some(block) = block {
            self.next += 1;
            return self.nested(|parser| parser.block(block, first.at)).map(ParsedAction::Node);
        }
        match word {
            "end" => {
                self.next += 1;
                self.expect_close("end")?;
                Ok(ParsedAction::Ends(ListEnd::End(first.at)))
            }
            "else" => {
                self.next += 1;
                Ok(ParsedAction::Ends(ListEnd::Else(first.at)))
            }
            "break" | "continue" => {
                self.next += 1;
                self.expect_close(word)?;
                if self.ranges == 0 {
                    return self.fail(first.at, format!("{{{{{word}}}}} outside {{{{range}}}}"));
                }
                Ok(ParsedAction::Node(if word == "break" {
                    OutputTemplateNode::Break
                } else {
                    OutputTemplateNode::Continue
                }))
            }
            "define" | "template" | "block" => {
                self.fail(first.at, format!("{{{{{word}}}}} is not supported"))
            }
            _ => {
                let pipe = self.pipe("command", PipelineEnd::Close, false)?;
                self.expect_close("command")?;
                Ok(ParsedAction::Node(OutputTemplateNode::Print(pipe)))
            }
        }
    }

    fn expect_close(&mut self, context: &str) -> Parsed<()> {
        let token = self.take();
        if token.kind == TokenKind::Close { Ok(()) } else { self.unexpected(&token, context) }
    }

    /// Parses the rest of a block after `{{if`, `{{with` or `{{range`, including its `{{end}}`.
    fn block(&mut self, block: Block, at: usize) -> Parsed<OutputTemplateNode> {
        let variables = self.variables.len();
        let pipe = self.pipe(block.word(), PipelineEnd::Close, block == Block::Range)?;
        self.expect_close(block.word())?;
        self.ranges += usize::from(block == Block::Range);
        let (body, end) = self.list()?;
        self.ranges -= usize::from(block == Block::Range);
        let otherwise = match end {
            ListEnd::Source => return self.fail(at, "unexpected EOF"),
            ListEnd::End(_) => Vec::new(),
            ListEnd::Else(at) => self.otherwise(block, at)?,
        };
        self.variables.truncate(variables);
        Ok(match block {
            Block::If => OutputTemplateNode::If { pipe, then: body, otherwise },
            Block::With => OutputTemplateNode::With { pipe, then: body, otherwise },
            Block::Range => OutputTemplateNode::Range { pipe, body, otherwise },
        })
    }

    /// Parses the rest of a block after `{{else`, including its `{{end}}`. `{{else if}}` begins an inner block, and a
    /// single `{{end}}` ends both blocks.
    fn otherwise(&mut self, block: Block, at: usize) -> Parsed<Vec<OutputTemplateNode>> {
        let next = self.peek().clone();
        match (&next.kind, block) {
            (TokenKind::Word(word), Block::If | Block::With) if word == block.word() => {
                self.next += 1;
                return self.nested(|parser| parser.block(block, next.at)).map(|node| vec![node]);
            }
            _ => self.expect_close("else")?,
        }
        let (nodes, end) = self.list()?;
        match end {
            ListEnd::End(_) => Ok(nodes),
            ListEnd::Else(at) => self.fail(at, "expected end; found {{else}}"),
            ListEnd::Source => self.fail(at, "unexpected EOF"),
        }
    }

    fn pipe(&mut self, context: &str, ends: PipelineEnd, in_range: bool) -> Parsed<Pipeline> {
        let start = self.peek().at;
        let (variables, declares) = self.declarations(context, in_range)?;
        let mut commands = Vec::new();
        loop {
            let token = self.peek().clone();
            let ended = match ends {
                PipelineEnd::Close => token.kind == TokenKind::Close,
                PipelineEnd::Paren => token.kind == TokenKind::ParenClose,
            };
            if ended {
                break;
            }
            match token.kind {
                TokenKind::End => return self.fail(start, "unclosed action"),
                TokenKind::Close => return self.fail(token.at, "unclosed left paren"),
                TokenKind::ParenClose => return self.fail(token.at, "unexpected right paren"),
                _ => commands.push(self.command(context)?),
            }
        }
        let end = self.tokens[self.next.saturating_sub(1)].end;
        if commands.is_empty() {
            return self.fail(start, format!("missing value for {context}"));
        }
        for (index, command) in commands.iter().enumerate().skip(1) {
            let executable = match command.arguments[0].kind {
                TermKind::Function(_) | TermKind::Field(_) | TermKind::Variable(..) | TermKind::Chain(..) => {
                    true
                }
                TermKind::Pipe(_) => true,
                TermKind::Dot | TermKind::Nil | TermKind::Bool(_) => false,
                TermKind::Int(_) | TermKind::Float(_) | TermKind::String(_) => false,
            };
            if !executable {
                let stage = index + 1;
                return self
                    .fail(command.place.at, format!("non executable command in pipeline stage {stage}"));
            }
        }
        // The variables are in scope from here on. The pipeline that defines their value cannot use them.
        if declares {
            self.variables.extend(variables.iter().cloned());
        }
        Ok(Pipeline { variables, declares, commands, place: TemplateSpan { start, end, at: start } })
    }

    /// Parses the variables at the start of a pipeline: `$x :=` or `$x =`, and in a range also `$key, $value :=`.
    /// Returns their names, and `true` if `:=` declares them.
    fn declarations(&mut self, context: &str, in_range: bool) -> Parsed<(Vec<String>, bool)> {
        let kind_at = |parser: &Self, offset: usize| {
            parser.tokens.get(parser.next + offset).map_or(TokenKind::End, |token| token.kind.clone())
        };
        let TokenKind::Variable(first) = kind_at(self, 0) else { return Ok((Vec::new(), false)) };
        let mut names = vec![first];
        let mut length = 1;
        if kind_at(self, 1) == TokenKind::Comma {
            let TokenKind::Variable(second) = kind_at(self, 2) else {
                return self.fail(self.peek().at, "range can only initialize variables");
            };
            if !in_range {
                return self.fail(self.peek().at, format!("too many declarations in {context}"));
            }
            names.push(second);
            length = 3;
        }
        let declares = match kind_at(self, length) {
            TokenKind::Declare => true,
            TokenKind::Assign => false,
            _ if length == 1 => return Ok((Vec::new(), false)),
            _ => return self.fail(self.peek().at, "expected :="),
        };
        for name in names.iter().filter(|_| !declares) {
            self.check_variable(name, self.peek().at)?;
        }
        self.next += length + 1;
        Ok((names, declares))
    }

    fn check_variable(&self, name: &str, at: usize) -> Parsed<()> {
        if self.variables.iter().any(|known| known == name) {
            return Ok(());
        }
        self.fail(at, format!("undefined variable {name:?}"))
    }

    /// Parses the terms of one command. Consumes a `|` after them, but not the end of the pipeline.
    fn command(&mut self, context: &str) -> Parsed<PipelineCommand> {
        let start = self.peek().at;
        let mut arguments = Vec::new();
        loop {
            match self.term()? {
                Some(term) => arguments.push(term),
                None if arguments.is_empty() => {
                    return self.fail(start, format!("missing value for {context}"));
                }
                None => {
                    let token = self.peek().clone();
                    return self.unexpected(&token, "operand");
                }
            }
            let next = self.peek().clone();
            match next.kind {
                TokenKind::Pipe => {
                    self.next += 1;
                    if matches!(self.peek().kind, TokenKind::Close | TokenKind::ParenClose | TokenKind::Pipe)
                    {
                        return self.fail(next.at, format!("missing value for {context}"));
                    }
                    break;
                }
                TokenKind::Close | TokenKind::ParenClose | TokenKind::End => break,
                _ if next.space_before => {}
                _ => return self.unexpected(&next, "operand"),
            }
        }
        let end = arguments.last().map_or(start, |last| last.place.end);
        Ok(PipelineCommand { arguments, place: TemplateSpan { start, end, at: start } })
    }

    fn term(&mut self) -> Parsed<Option<OutputTemplateTerm>> {
        let token = self.peek().clone();
        let at = token.at;
        let end = token.end;
        let kind = match token.kind {
            TokenKind::Dot => TermKind::Dot,
            TokenKind::Int(value) => TermKind::Int(value),
            TokenKind::Float(value) => TermKind::Float(value),
            TokenKind::String(text) => TermKind::String(text),
            TokenKind::Word(word) => match word.as_str() {
                "nil" => TermKind::Nil,
                "true" => TermKind::Bool(true),
                "false" => TermKind::Bool(false),
                name if functions::is_known(name) => TermKind::Function(word),
                "if" | "with" | "range" | "end" | "else" | "break" | "continue" | "define" | "template"
                | "block" => {
                    return self.fail(at, format!("unexpected <{word}> in operand"));
                }
                _ => return self.fail(at, format!("function {word:?} not defined")),
            },
            TokenKind::Field(name) => {
                self.next += 1;
                return self.fields(at, end, vec![name], TermKind::Field).map(Some);
            }
            TokenKind::Variable(name) => {
                self.check_variable(&name, at)?;
                self.next += 1;
                return self.fields(at, end, Vec::new(), |fields| TermKind::Variable(name, fields)).map(Some);
            }
            TokenKind::ParenOpen => {
                self.next += 1;
                let pipe =
                    self.nested(|parser| parser.pipe("parenthesized pipeline", PipelineEnd::Paren, false))?;
                let close = self.take();
                let pipe = Box::new(pipe);
                return self
                    .fields(at, close.end, Vec::new(), |fields| {
                        if fields.is_empty() { TermKind::Pipe(pipe) } else { TermKind::Chain(pipe, fields) }
                    })
                    .map(Some);
            }
            _ => return Ok(None),
        };
        self.next += 1;
        let next = self.peek();
        if matches!(next.kind, TokenKind::Field(_)) && !next.space_before {
            let term = &self.source[at..end];
            return self.fail(at, format!("unexpected . after term {term:?}"));
        }
        Ok(Some(OutputTemplateTerm { kind, place: TemplateSpan { start: at, end, at } }))
    }

    /// Parses the fields, such as `.B.C`, that follow a field, a variable or a closing parenthesis without white space.
    fn fields(
        &mut self,
        start: usize,
        end: usize,
        mut names: Vec<String>,
        kind: impl FnOnce(Vec<String>) -> TermKind,
    ) -> Parsed<OutputTemplateTerm> {
        let mut place = TemplateSpan { start, end, at: start };
        while let OutputTemplateToken { kind: TokenKind::Field(name), at, end, space_before: false } =
            self.peek().clone()
        {
            if place.at == start {
                place.at = at;
            }
            names.push(name);
            place.end = end;
            self.next += 1;
        }
        Ok(OutputTemplateTerm { kind: kind(names), place })
    }
}

enum ParsedAction {
    Node(OutputTemplateNode),
    Ends(ListEnd),
}

/// Token that ends a pipeline: `}}` or a closing parenthesis.
#[derive(Clone, Copy)]
enum PipelineEnd {
    Close,
    Paren,
}
