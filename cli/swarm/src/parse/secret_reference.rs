//! Value of `--secret NAME` and `--config source=NAME,target=FILE,uid=0,gid=0,mode=0444`: a secret or config that a
//! task gets as a file.
//!
//! Docker does not have the fields `version=N`, which selects a version other than the newest, and `refresh=SIGNAL`,
//! which updates the file in running tasks when there is a new version.

use super::csv;
use super::number;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PayloadReference {
    pub name: String,
    pub target: String,
    pub uid: String,
    pub gid: String,
    pub mode: u32,
    /// Version of the secret or config, or 0 if the user has selected none. The managers then select the version that
    /// the service already uses, or else the newest version. If `refresh` is set, tasks always get the newest version.
    pub version: u64,
    /// Signal that a task gets after its file was updated to a new version, or an empty text for no signal. With
    /// `None`, running tasks keep their version of the file.
    pub refresh: Option<String>,
}

pub fn secret(text: &str) -> Result<PayloadReference, String> {
    parse(text, "secret")
}

pub fn config(text: &str) -> Result<PayloadReference, String> {
    parse(text, "config")
}

fn parse(text: &str, kind: &str) -> Result<PayloadReference, String> {
    let fields = csv::fields(text)?;
    let mut reference = PayloadReference {
        name: String::new(),
        target: String::new(),
        uid: "0".into(),
        gid: "0".into(),
        mode: 0o444,
        version: 0,
        refresh: None,
    };
    if let [name] = fields.as_slice()
        && !name.contains('=')
    {
        reference.name.clone_from(name);
        reference.target.clone_from(name);
    } else {
        for field in &fields {
            let Some((key, value)) = field.split_once('=').filter(|(key, _)| !key.is_empty()) else {
                return Err(format!("invalid field '{field}' must be a key=value pair"));
            };
            match key.to_lowercase().as_str() {
                "source" | "src" => reference.name = value.into(),
                "target" => reference.target = value.into(),
                "uid" => reference.uid = value.into(),
                "gid" => reference.gid = value.into(),
                "mode" => {
                    let mode = number::unsigned(value, 32).map_err(|error| {
                        format!("invalid mode specified: strconv.ParseUint: parsing {value:?}: {error}")
                    })?;
                    reference.mode = u32::try_from(mode).expect("the parser accepts only 32 bits");
                }
                "version" => {
                    let number = value.parse().ok().filter(|number| *number > 0);
                    reference.version = number.ok_or_else(|| {
                        format!("invalid version {value:?}: list the versions with `swarm {kind} history`")
                    })?;
                }
                "refresh" => reference.refresh = Some(value.into()),
                _ => return Err(format!("invalid field in {kind} request: {key}")),
            }
        }
    }
    if reference.name.is_empty() {
        return Err("source is required".into());
    }
    if reference.target.is_empty() {
        reference.target.clone_from(&reference.name);
    }
    Ok(reference)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_short_and_long() {
        #[rustfmt::skip]
        let cases = [
            ("key", Ok("key key 0 0 444")),
            ("source=key", Ok("key key 0 0 444")),
            ("src=key,target=/x/y,uid=1000,gid=33,mode=0400", Ok("key /x/y 1000 33 400")),
            ("Source=key,mode=292", Ok("key key 0 0 444")),
            ("", Err("EOF")),
            ("target=x", Err("source is required")),
            ("key,target=x", Err("invalid field 'key' must be a key=value pair")),
            ("source=key,mode=9x", Err("invalid mode specified: strconv.ParseUint: parsing \"9x\": invalid syntax")),
            ("source=key,owner=me", Err("invalid field in secret request: owner")),
        ];
        for (text, expected) in cases {
            let seen = secret(text).map(|seen| {
                format!("{} {} {} {} {:o}", seen.name, seen.target, seen.uid, seen.gid, seen.mode)
            });
            assert_eq!(seen.as_deref(), expected.map_err(str::to_owned).as_ref().map(|text| *text), "{text}");
        }
        let ours = secret("source=key,version=3,refresh=SIGHUP").expect("a reference");
        assert_eq!((ours.version, ours.refresh.as_deref()), (3, Some("SIGHUP")));
        let silent = config("source=key,refresh=").expect("a reference");
        assert_eq!((silent.version, silent.refresh.as_deref()), (0, Some("")));
        let error = secret("source=key,version=0").unwrap_err();
        assert_eq!(error, "invalid version \"0\": list the versions with `swarm secret history`");
        assert_eq!(config("source=a,x=b").unwrap_err(), "invalid field in config request: x");
    }
}
