//! `headers.response.replace`.

use evenkeel_http_filters::{HeaderReplacement, TemplatePart, TemplateValues as _, Variable};
use evenkeel_http1::Head;
use evenkeel_net::Pooled;

use crate::filters::{
    CompileContext, Filter, FilterState, Flow, Phase, RequestContext, ResponseInfo, Stop,
};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let rules = &ctx.policies_or_listeners().response.replace;
    (!rules.is_empty()).then(|| Box::new(ReplaceHeaders(rules.clone())) as _)
}

#[derive(Debug)]
struct ReplaceHeaders(Vec<HeaderReplacement>);

/// The values of the request's variables, which is gone when the response arrives. A line feed follows
/// each rule, and a carriage return each of its variables; no value has either.
struct SavedValues(Pooled<Vec<u8>>);

impl Filter for ReplaceHeaders {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::ResponseHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let mut values = ctx.parse_ctx.buffers.byte_vec();
        for rule in &self.0 {
            for variable in rule.to.variables().filter(|it| !matches!(it, Variable::Group(_))) {
                ctx.write(variable, &mut values);
                values.push(b'\r');
            }
            values.push(b'\n');
        }

        state.insert(ctx.parse_ctx.worker_state, SavedValues(values));
        Ok(Flow::Continue)
    }

    fn response_head(&self, head: &mut Head, response: ResponseInfo<'_>, state: &FilterState) {
        let Some(SavedValues(saved)) = state.get() else { return };
        if !response.origin.is_from_target() {
            return;
        }

        for (rule, saved) in self.0.iter().zip(saved.split(|byte| *byte == b'\n')) {
            head.map_values(&rule.name, |value| replaced(rule, value, saved));
        }
    }
}

fn replaced(rule: &HeaderReplacement, value: &[u8], saved: &[u8]) -> Option<Vec<u8>> {
    let groups = rule.regex.groups(value)?;
    let mut saved = saved.split(|byte| *byte == b'\r');

    let mut result = value[..groups.get(0).start].to_vec();
    for part in rule.to.parts() {
        result.extend_from_slice(match part {
            TemplatePart::Text(text) => text.as_bytes(),
            TemplatePart::Variable(Variable::Group(number)) => &value[groups.get(*number)],
            TemplatePart::Variable(_) => saved.next()?,
        });
    }
    result.extend_from_slice(&value[groups.get(0).end..]);
    Some(result)
}
